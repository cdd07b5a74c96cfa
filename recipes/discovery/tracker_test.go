package discovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

func TestCatchingUpSkipsAnEmptyService(t *testing.T) {
	ids := func(instances []Instance[int]) (text string) {
		for _, in := range instances {
			text += in.ID
		}
		return text
	}
	for batch, want := range map[string]string{ // a batch has one revision for each word
		"+a -a":       "a +a - | + -a",
		"+a -a +b":    "a +a - | b +b -a",
		"+a -a +a +b": "a +a - | a +a -a resynced | ab +b -",
	} {
		var u follow.Update
		for word := range strings.FieldsSeq(batch) {
			u.Revision++
			ev := client.Event{Type: client.EventPut, KV: client.KV{Key: "s/" + word[1:], Value: []byte(`{"Addr":"h:1"}`), ModRevision: u.Revision}}
			if word[0] == '-' {
				ev.Type = client.EventDelete
			}
			u.Events = append(u.Events, ev)
		}
		var got []string
		tr := newTracker[int]("s", 0, nil)
		for s := range tr.snapshots(tr.apply(t.Context(), u)) {
			text := fmt.Sprintf("%s +%s -%s", ids(s.Instances), ids(s.Joined), ids(s.Lost))
			if s.Resynced {
				text += " resynced"
			}
			got = append(got, strings.TrimSpace(text))
		}
		require.Equal(t, want, strings.Join(got, " | "), batch)
	}
}
