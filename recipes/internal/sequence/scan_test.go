package sequence

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Lane 0 has an entry at each revision, and the others have none.
func TestAScanReadsIdleLanesSeldom(t *testing.T) {
	const lanes, revisions = 1000, 100_000
	s := newScan(lanes, "", revisions)
	var rounds, reads int
	var seed client.Revision // of the next entry
	for ; !s.done(); s.advance() {
		rounds++
		for _, w := range s.windows() {
			reads++
			var p page
			for ; w.lane == 0 && seed < revisions && Bound(seed) < w.end; seed++ {
				if n := len(p.entries); int64(n) == w.limit {
					p.next = p.entries[n-1].ID.String() + "\x00"
					break
				}
				p.entries = append(p.entries, Entry{ID: ID{Seed: seed}})
			}
			s.read(w, p)
		}
	}
	require.EqualValues(t, revisions, seed)
	require.Less(t, reads, 6*lanes)
	require.Less(t, rounds, revisions/250, "the busy lane does not share its pages with the idle ones")
}
