package group

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
)

// The calls arrive in order and at the same time, and each runs for an hour.
func TestProbationStartsCallsInOrder(t *testing.T) {
	const never = -1
	type call struct {
		startsAlone, runsAlone bool
		cancelAfter, wantStart time.Duration
	}
	for name, calls := range map[string][]call{
		"suspects run together": {{}, {}, {}},
		"each running call shortens the next probation": {
			{startsAlone: true}, {startsAlone: true, wantStart: 10 * time.Second}, {startsAlone: true, wantStart: 15 * time.Second},
		},
		"no call overtakes one that runs alone": {
			{}, {runsAlone: true, wantStart: time.Minute}, {wantStart: 2 * time.Minute},
		},
		"a canceled wait lets the next call start": {
			{}, {runsAlone: true, cancelAfter: time.Second, wantStart: never}, {wantStart: time.Second},
		},
		"a canceled wait keeps no permit": {
			{}, {startsAlone: true, cancelAfter: time.Second, wantStart: never}, {runsAlone: true, wantStart: time.Minute},
		},
	} {
		bubble.Test(t, func(t *testing.T) {
			p := newProbation()
			began := time.Now()
			starts := make([]time.Duration, len(calls))
			waited := make([]bool, len(calls))
			for i, c := range calls {
				starts[i] = never
				go func() {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					if c.cancelAfter > 0 {
						time.AfterFunc(c.cancelAfter, cancel)
					}
					plan := redelivery.Plan{Marked: true, StartsAlone: c.startsAlone, RunsAlone: c.runsAlone}
					permit := p.admit(ctx, plan, func() { waited[i] = true })
					if permit == nil {
						return
					}
					defer permit.end()
					starts[i] = time.Since(began)
					permit.start(0)
					time.Sleep(time.Hour)
				}()
				synctest.Wait()
			}
			time.Sleep(2 * time.Hour)
			synctest.Wait()
			for i, c := range calls {
				require.Equal(t, c.wantStart, starts[i], "%s: call %d", name, i)
				require.Equal(t, c.wantStart != 0, waited[i], "%s: call %d frees its slot only if it waits", name, i)
			}
		})
	}
}
