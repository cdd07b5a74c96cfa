package worker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// sweepLog is an upkeepScheduler that keeps the revisions of the sweeps.
type sweepLog struct{ revisions []int64 }

func (s *sweepLog) Sweep(revision int64) { s.revisions = append(s.revisions, revision) }
func (*sweepLog) Upkeep()                {}
func (*sweepLog) Maintains(int64) bool   { return true }

func TestMarksStayAMinuteBehind(t *testing.T) {
	var second int64 // also the revision at that time
	var sweeps sweepLog
	u := &upkeep{conf: upkeepConfig{
		scheduler: &sweeps,
		revision:  func() client.Revision { return client.Revision(second) },
	}}
	for second = 1; second <= 75; second++ {
		now := time.Unix(second, 0)
		u.sampleRevision(now)
		u.sweep(now)
	}
	require.Equal(t, []int64{1, 7, 13}, sweeps.revisions, "at the seconds 62, 68 and 74")
}

func TestSingleTaskStartsAgainOnlyAfterItHasEnded(t *testing.T) {
	life := newLifetime(t.Context())
	loop := newMailbox(wakeup.New(), life.requests.Done())
	task := &singleTask{life: life, loop: loop}
	ran := make(chan string, 3)

	task.start(func(context.Context) { ran <- "first" })
	task.start(func(context.Context) { ran <- "meanwhile" })
	loop.runNext()
	task.start(func(context.Context) { ran <- "afterwards" })
	life.close()

	require.Len(t, ran, 2)
	require.Equal(t, "first", <-ran)
	require.Equal(t, "afterwards", <-ran)
}
