package queue_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const blockedLine = "group is blocked"

var errDown = errors.New("database is down")

// failsIfBad counts its calls by value, and fails for the value "bad".
func (r *rig) failsIfBad(_ context.Context, j *queue.Job[string]) error {
	r.add(j.Value, 1)
	if j.Value == "bad" {
		return errDown
	}
	return nil
}

// Guarantee of recipes/queue: Failing groups.
func TestLimitOfAttempts(t *testing.T) {
	const none = 0
	group := queue.Group("g")
	for name, c := range map[string]struct {
		open    []queue.Option
		enqueue []queue.EnqueueOption
		run     []queue.RunOption
		limit   int
	}{
		"group":                {enqueue: []queue.EnqueueOption{group}, limit: none},
		"no group":             {limit: 20},
		"tenant":               {enqueue: []queue.EnqueueOption{queue.Tenant("t")}, limit: 20},
		"limit of the worker":  {open: []queue.Option{queue.WithMaxAttempts(20)}, enqueue: []queue.EnqueueOption{group}, limit: 20},
		"limit of the job":     {enqueue: []queue.EnqueueOption{group, queue.Attempts(3)}, limit: 3},
		"job before the other": {open: []queue.Option{queue.WithMaxAttempts(2)}, enqueue: []queue.EnqueueOption{group, queue.Attempts(3)}, limit: 3},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				overflows := queue.WithBackoff(func(n int) time.Duration { return min(time.Second<<n, time.Second) })
				p := r.open(append(c.open, overflows, queue.WithShards(1))...)
				id := p.enqueue("bad", c.enqueue...)
				p.enqueue("next", c.enqueue...)
				p.work(r.failsIfBad, c.run...)
				r.Elapse(80 * time.Second)
				if c.limit == none {
					require.InDelta(t, 80, r.count("bad"), 5)
					require.Zero(t, r.count("next"))
					return
				}
				require.Equal(t, queue.Dead, p.get(id).State)
				require.Equal(t, []int{c.limit, 1, 0}, []int{r.count("bad"), r.count("next"), p.stats().BlockedGroupCount})
			})
		})
	}
}

func TestJobWithoutALimitDoesNotSpin(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("bad", queue.Group("g"))
		p.work(func(context.Context, *queue.Job[string]) error {
			if r.add("calls", 1) == 500 {
				return nil
			}
			return queue.Retry(errDown, 0)
		})
		r.Elapse(10 * time.Second)
		require.InDelta(t, 140, r.count("calls"), 20)
	})
}

// Guarantee of recipes/queue: Blocked groups.
func TestGroupIsBlockedUntilItsJobSucceeds(t *testing.T) {
	for name, fail := range map[string]func(context.Context, *rig) error{
		"error": func(context.Context, *rig) error { return errDown },
		"panic": func(context.Context, *rig) error { panic(errDown) },
		"snoozes in between": func(_ context.Context, r *rig) error {
			if r.add("calls", 1)%2 == 0 {
				return queue.Snooze(time.Second)
			}
			return errDown
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				handle := func(ctx context.Context, j *queue.Job[string]) error {
					switch {
					case j.Value == "snoozes":
						return queue.Snooze(time.Hour)
					case j.Value == "fails":
						return queue.Retry(errors.New("other"), time.Hour)
					case r.count("repaired") > 0:
						return nil
					}
					bubble.Sleep(time.Second)
					return fail(ctx, r)
				}
				p := r.open(every(time.Second), queue.WithShards(2))
				for i := range 30 {
					p.enqueue("snoozes", queue.Group(strconv.Itoa(i)))
					p.enqueue("fails")
				}
				id := p.enqueue("blocks", queue.Group("g"))
				firstFailure := time.Now().Add(time.Second)
				stop := p.work(handle)
				r.Elapse(59 * time.Second)
				require.Zero(t, p.stats().BlockedGroupCount)

				r.Elapse(4 * time.Second)
				for i := range 30 {
					switch i {
					case 10:
						stop()
					case 12:
						p.work(handle)
					case 20:
						p.loseSession()
					}
					st, _, err := p.EstimateStats(t.Context())
					require.NoError(t, err)
					require.Equal(t, 1, st.BlockedGroupCount)
					g := st.BlockedGroups[0]
					require.Equal(t, queue.BlockedGroup{Group: "g", Job: id, Attempts: g.Attempts, Error: g.Error, Since: g.Since}, g)
					require.InDelta(t, p.get(id).Attempts, g.Attempts, 1)
					require.Contains(t, g.Error, errDown.Error())
					require.NotContains(t, g.Error, "\n")
					require.WithinDuration(t, firstFailure, g.Since, time.Second)
					r.Elapse(700 * time.Millisecond)
				}
				require.Len(t, r.log.Lines(blockedLine), 1)

				r.add("repaired", 1)
				r.Elapse(5 * time.Second)
				require.Empty(t, p.stats().BlockedGroups)
			})
		})
	}
}

// Such calls count no attempt, and hold up the group all the same.
func TestJobWhoseTxAlwaysConflictsBlocksItsGroup(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("conflicts", queue.Group("g"))
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			_, _ = j.Tx().Get("counter") // it may not exist yet
			j.Tx().Put("counter", nil)
			return errorOf(p.client.Put(ctx, "counter", nil))
		})
		r.Elapse(5 * time.Minute) // the first conflicts are repeated in the slot
		blocked := p.stats().BlockedGroups
		require.Len(t, blocked, 1)
		require.Equal(t, id, blocked[0].Job)
		require.Zero(t, blocked[0].Attempts)
		require.Contains(t, blocked[0].Error, "conflict")
		require.Len(t, r.log.Lines(blockedLine), 1)
	})
}

func TestHangingJobBlocksItsGroupUntilItIsBuried(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		h, release := r.hangs()
		defer release()
		p := r.open(every(time.Second), queue.WithTimeout(time.Second), queue.WithShards(1))
		id := p.enqueue("hangs", queue.Group("g"))
		p.enqueue("next", queue.Group("g"))
		p.work(h, queue.WithConcurrency(2))
		r.Elapse(70 * time.Second)
		blocked := p.stats().BlockedGroups
		require.Len(t, blocked, 1)
		require.Greater(t, blocked[0].Attempts, 20)
		require.Len(t, r.log.Lines(blockedLine), 1)
		require.Zero(t, r.count("next"))

		require.NoError(t, p.Bury(t.Context(), id))
		r.Elapse(time.Second)
		require.Equal(t, 1, r.count("next"))
		require.Contains(t, p.get(id).LastError, blocked[0].Error)
	})
}

func TestBlockedGroupsAreLoggedAndListedWithinBounds(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(every(time.Hour), queue.WithShards(2))
		first := p.enqueue("bad", queue.Group("first"))
		stop := p.work(r.failsIfBad)
		r.Elapse(5 * time.Second)
		for i := range 49 {
			p.enqueue("bad", queue.Group(strconv.Itoa(i)))
		}
		r.Elapse(5 * time.Second)
		stop()
		r.open().work(r.failsIfBad) // it sees no failure
		r.Elapse(time.Minute)

		lines := r.log.Lines(blockedLine)
		require.Len(t, lines, 10)
		require.Contains(t, lines[0], fmt.Sprintf(`group=first job=%s attempts=1 error="database is down"`, first))
		require.Contains(t, lines[0], fmt.Sprintf(`bury="latchkey queue bury q %s"`, first))
		st := p.stats()
		require.Equal(t, []int{50, 20}, []int{st.BlockedGroupCount, len(st.BlockedGroups)})
		require.Equal(t, first, st.BlockedGroups[0].Job)

		require.NoError(t, p.Cancel(t.Context(), first))
		counts, _, err := p.EstimateCounts(t.Context())
		require.NoError(t, err)
		require.Equal(t, 49, counts.BlockedGroupCount)
		r.Elapse(10 * time.Minute)
		require.Len(t, r.log.Lines(blockedLine), 20)
		require.Len(t, r.log.Lines(string(first)+" attempts="), 1)
	})
}

func TestLoopOfReceiveLogsABlockedGroup(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(every(time.Second), queue.WithShards(1))
		id := p.enqueue("bad", queue.Group("g"))
		for range 25 {
			ds, release, err := p.Receive(t.Context(), 1)
			require.NoError(t, err)
			require.NoError(t, ds[0].Finish(t.Context(), errDown))
			release()
			r.Elapse(3 * time.Second)
		}
		require.Equal(t, 25, p.get(id).Attempts)
		require.Len(t, r.log.Lines(blockedLine), 1)
	})
}
