package scheduler

import (
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// verifyClaims reads the items of the shard's claims, and cancels the jobs whose items are gone. It follows a gap in the
// watch of the signals, which a cancellation's signal may not have outlasted.
func (s *Shard) verifyClaims() {
	claims := slices.Concat(s.claims.sorted(), s.journal.adding())
	for batch := range slices.Chunk(claims, readsMax) {
		var gets []schema.Op
		for _, c := range batch {
			gets = append(gets, schema.Get(c.Key))
		}
		s.env.out.read(func(resp *schema.Response) {
			for i, c := range batch {
				if resp.Results[i].First().Create != c.Create {
					s.noteGone(c)
				}
			}
		}, gets...)
	}
}

// noteGone cancels the jobs of a claim whose item was deleted.
func (s *Shard) noteGone(c *claim) {
	if c.committing != 0 || c.left() <= 0 {
		return // this worker may have deleted the item, and the response to that write decides
	}
	c.gone = true
	waitsOrRuns := s.claims.byKey[c.Key] == c && c.item != nil && !c.parking()
	if waitsOrRuns { // otherwise enqueue applies the cancellation
		s.env.out.gone = append(s.env.out.gone, s.applyCancellations(c)...)
	}
}
