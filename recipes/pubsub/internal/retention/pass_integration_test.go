//go:build integration

package retention

import (
	"slices"
	"testing"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestRetentionMutants(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]mutant{
		"all neighbours are merged at once": {saved: func(h *store.History, _ *string) {
			for i := 0; len(h.Segments) >= segmentsMax-i && i < segmentsMax/2; i++ {
				h.Segments[i+1].Messages += h.Segments[i].Messages
				h.Segments[i+1].Bytes += h.Segments[i].Bytes
				h.Segments = slices.Delete(h.Segments, i, i+1)
			}
		}},
		"every clock is trusted":       {saved: func(h *store.History, _ *string) { h.Clock, h.Jump = h.At, store.Jump{} }},
		"a jump is never accepted":     {saved: func(h *store.History, _ *string) { h.Jump = store.Jump{} }},
		"the floor is not raised":      {saved: func(_ *store.History, floor *string) { *floor = "" }},
		"records count as messages":    {commit: func(c *store.Segment) { c.Messages = 1 }},
		"bytes count twice":            {commit: func(c *store.Segment) { c.Bytes *= 2 }},
		"cursors are not looked at":    {handled: func(now client.Revision) client.Revision { return now }},
		"one record more is deleted":   {sweep: func(until client.Revision) client.Revision { return until + 3 }},
		"the deletion lags far behind": {sweep: func(until client.Revision) client.Revision { return until - 300 }},
	} {
		t.Run(name, func(t *testing.T) {
			for _, c := range slices.Backward(simCases) {
				if problem := simulate(0, c.r, c.pause, c.passes, c.skew, m); problem != "" {
					t.Log(c.r, problem)
					return
				}
			}
			t.Error("not detected")
		})
	}
}
