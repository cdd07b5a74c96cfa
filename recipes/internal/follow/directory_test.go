package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// directoryUpdate parses "a=1 -b": a put and a delete. After "reset", the puts are a read.
func directoryUpdate(script string) (u Update) {
	script, u.Reset = strings.CutPrefix(script, "reset")
	for word := range strings.FieldsSeq(script) {
		id, value, isPut := strings.Cut(word, "=")
		kv := client.KV{Key: "p/" + strings.TrimPrefix(id, "-"), Value: []byte(value)}
		switch {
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
	for _, step := range []struct{ update, want string }{ // records, added, changed, removed, invalid, how many are new
		{"reset", "[] [] [] [] [] 0"},
		{"b=1 a=1", "[a1 b1] [a1 b1] [] [] [] 0"},
		{"a=1 deeper/x=1 db.limit=bad c=1 -c", "unchanged"},
		{"a=2 host.limit=1", "[a2 b1 host.limit1] [host.limit1] [a2] [] [] 0"},
		{"a=3 -a -host.limit", "[b1] [] [] [a3 host.limit1] [] 0"},
		{"b=bad x=bad", "[] [] [] [] [p/b p/x] 2"},
		{"c=1", "[c1] [c1] [] [] [p/b p/x] 0"},
		{"b=2 -x", "[b2 c1] [] [b2] [] [] 0"},
		{"-b b=2", "unchanged"},
		{"reset c=1 d=1", "[c1 d1] [d1] [] [b2] [] 0 resynced"},
		{"reset c=1 d=1", "[c1 d1] [] [] [] [] 0 resynced"},
	} {
		l, changed := dir.Apply(directoryUpdate(step.update))
		got := fmt.Sprint(l.Records, l.Added, l.Changed, l.Removed, l.InvalidKeys(), len(l.Broken))
		if l.Resynced {
			got += " resynced"
		}
		if !changed {
			got = "unchanged"
		}
		require.Equal(t, step.want, got, step.update)
	}
}
