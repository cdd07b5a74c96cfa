package store

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

func TestBurialsCoverAStallAfterASuccessInAnotherPartition(t *testing.T) {
	start := time.Unix(1e9, 0)
	succeeded := start.Add(10 * time.Minute)
	for _, pause := range []time.Duration{time.Second, 59 * time.Second, time.Minute, 7 * time.Minute} {
		p := Progress{Cursors: []Cursor{{Succeeded: start.UnixMilli()}, {Succeeded: succeeded.UnixMilli()}}}
		failing := &p.Cursors[0]
		for now := start; now.Before(start.Add(time.Hour)); now = now.Add(pause) {
			failing.Buried = failing.Buried.With(now.UnixMilli(), now.UnixMilli())
			require.LessOrEqual(t, len(failing.Buried.At), burialsMax)
			stalled := len(p.Burials().Pending(now, succeeded)) > 0
			if elapsed := now.Sub(succeeded); elapsed < attempt.StallAfter {
				require.False(t, stalled, "%v after the success, with a burial every %v", elapsed, pause)
			} else if elapsed > attempt.StallAfter+burialStep+pause {
				require.True(t, stalled, "%v after the success, with a burial every %v", elapsed, pause)
			}
		}
	}
}
