package sampler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Equal readings are common on a coarse clock.
func TestScanIsRepeatedWhenClockReadingsAreEqual(t *testing.T) {
	for name, outdate := range map[string]func(*rig, *catalog){
		"Refresh at its start": func(r *rig, _ *catalog) { r.sampler.Refresh() },
		"a call at its expiry": func(r *rig, last *catalog) { r.member.Elapse(time.Until(last.expires)) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				last := r.sampler.index.get(r.ctx)
				synctest.Wait()
				_, err := lock.New(r.client, "db").Acquire(r.ctx)
				require.NoError(t, err)
				outdate(r, last)
				names, err := r.sampler.Names(r.ctx)
				require.NoError(t, err)
				require.Len(t, names.Locks, 1)
			})
		})
	}
}
