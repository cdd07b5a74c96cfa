package subscribe

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// gaps decides which messages of a loop report a gap (invariant 5). It is pure.
//
// The first message after a gap reports it. A reader can still find some of the messages that a pass is deleting, with
// others missing between them. So the first message beyond the trimmed revisions reports the gap too, if it is another one.
type gaps struct {
	trimmed client.Revision // the end of the last gap, or of the trimmed part at the start
	next    bool            // the next message reports a gap
	beyond  bool            // the first message after trimmed reports a gap
}

// gapsAt returns the gaps of a loop that begins at a place.
func gapsAt(p store.Place) gaps { return gaps{trimmed: p.Trimmed, next: p.Gap, beyond: p.Gap} }

// add records that messages up to a revision may be missing.
func (g *gaps) add(until client.Revision) {
	*g = gaps{trimmed: max(g.trimmed, until), next: true, beyond: true}
}

// pending reports whether a later message has to report a gap.
func (g *gaps) pending() bool { return g.next || g.beyond }

// take returns whether the message that the loop gets next, at an offset, reports a gap.
func (g *gaps) take(o store.Offset) bool {
	gap := g.next
	g.next = false
	if g.beyond && o.Revision > g.trimmed {
		g.beyond = false
		return true
	}
	return gap
}
