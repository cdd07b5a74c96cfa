package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// directoryUpdate parses "a=1 -b | c=1": a put and a delete at one revision, and a put at the next.
// After "reset", the puts are a read.
func directoryUpdate(script string) (u Update) {
	script, u.Reset = strings.CutPrefix(script, "reset")
	u.Revision = 1
	for word := range strings.FieldsSeq(script) {
		id, value, isPut := strings.Cut(word, "=")
		kv := client.KV{Key: "p/" + strings.TrimPrefix(id, "-"), Value: []byte(value), ModRevision: u.Revision}
		switch {
		case word == "|":
			u.Revision++
		case u.Reset:
			u.KVs = append(u.KVs, kv)
		case isPut:
			u.Events = append(u.Events, client.Event{Type: client.EventPut, KV: kv})
		default:
			u.Events = append(u.Events, client.Event{Type: client.EventDelete, KV: kv})
		}
	}
	return u
}

func TestDirectory(t *testing.T) {
	dir := NewDirectory("p/", func(id string, value []byte) (string, error) {
		if string(value) == "bad" {
			return "", errors.New("bad")
		}
		return id + string(value), nil
	})
	// For each delta: revision, records, added, changed, removed, invalid, and how many of those are new.
	for _, step := range []struct{ update, want string }{
		{"reset", "1 [] [] [] [] [] 0"},
		{"b=1 a=1", "1 [a1 b1] [a1 b1] [] [] [] 0"},
		{"", ""},
		{"a=1 deeper/x=1 db.limit=bad -c", ""},
		{"a=2 host.limit=1", "1 [a2 b1 host.limit1] [host.limit1] [a2] [] [] 0"},
		{"a=3 | -a -host.limit", "1 [a3 b1 host.limit1] [] [a3] [] [] 0 | 2 [b1] [] [] [a3 host.limit1] [] 0"},
		{"c=1 | b=1 | -c", "1 [b1 c1] [c1] [] [] [] 0 | 3 [b1] [] [] [c1] [] 0"},
		{"b=bad x=bad", "1 [] [] [] [] [p/b p/x] 2"},
		{"c=1", "1 [c1] [c1] [] [] [p/b p/x] 0"},
		{"b=2 -x", "1 [b2 c1] [] [b2] [] [] 0"},
		{"-b | b=2", "1 [c1] [] [] [b2] [] 0 | 2 [b2 c1] [b2] [] [] [] 0"},
		{"b=bad", "1 [c1] [] [] [] [p/b] 1"},
		{"reset c=1 d=1", "1 [c1 d1] [d1] [] [b2] [] 0 resynced"},
		{"reset c=1 d=1", "1 [c1 d1] [] [] [] [] 0 resynced"},
	} {
		var got []string
		for d := range dir.Apply(directoryUpdate(step.update)) {
			text := fmt.Sprint(dir.Revision(), dir.Records(), d.Added, d.Changed, d.Removed, dir.InvalidKeys(), len(d.Broken))
			if d.Resynced {
				text += " resynced"
			}
			got = append(got, text)
		}
		require.Equal(t, step.want, strings.Join(got, " | "), step.update)
	}
}
