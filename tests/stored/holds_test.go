package stored_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// sessionEnd is a time after a start by which the writer's session has expired.
const sessionEnd = 12 * time.Second

func takePermits(t *testing.T, m *member) {
	limiter := rate.New(m.client, "api", rate.Every(time.Hour), 5)
	require.NoError(t, limiter.AllowN(t.Context(), "ann", 2))
	var limited *rate.LimitedError
	require.ErrorAs(t, limiter.Allow(t.Context(), "ann"), &limited)
	taken := note[[2]time.Time](t, m, "permits") // before and after the writer's call
	require.WithinRange(t, time.Now().Add(limited.RetryAfter-time.Hour), taken[0].Add(-time.Millisecond), taken[1].Add(time.Millisecond))
}

func passBarriers(t *testing.T, m *member) {
	ctx, c := within(t, time.Minute), m.client
	info, err := barrier.Inspect(ctx, c, "double")
	require.NoError(t, err)
	require.True(t, info.Inside)
	require.Len(t, info.Participants, 2)
	bubble.Sleep(sessionEnd)

	gate := barrier.NewGate(c, "gate")
	require.ErrorIs(t, gate.Wait(within(t, time.Second)), context.DeadlineExceeded)
	require.NoError(t, gate.Open(ctx))
	require.NoError(t, gate.Wait(ctx))

	latch := barrier.NewLatch(c, "latch")
	for i, id := range []string{"a", "b", "c"} { // the writer has counted a
		left, err := latch.CountDown(ctx, id)
		require.NoError(t, err)
		require.Equal(t, 2-i, left)
	}
	require.NoError(t, latch.Wait(ctx))

	var cyclic, double [2]barrier.Arrival
	var parties errgroup.Group
	for i := range 2 {
		parties.Go(func() error {
			party, err := barrier.NewCyclic(c, "cyclic", 2).Join(ctx)
			if err != nil {
				return err
			}
			cyclic[i], err = party.Await(ctx)
			return errors.Join(err, party.Leave(ctx))
		})
		parties.Go(func() error {
			inside, err := barrier.NewDouble(c, "double", 2).Enter(ctx)
			if err != nil {
				return err
			}
			double[i] = inside.Arrival()
			return inside.Leave(ctx)
		})
	}
	require.NoError(t, parties.Wait())
	require.EqualValues(t, 2, cyclic[0].Generation, "generation 0 has completed, and 1 has lost its parties")
	require.EqualValues(t, 1, double[0].Generation)

	registered, err := barrier.NewPhaser(c, "phaser").Register(ctx)
	require.NoError(t, err)
	phase, err := registered.Arrive(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 2, phase, "phase 0 has completed, and 1 has lost its member")
	require.NoError(t, registered.ArriveAndDeregister(ctx))
}

func takeOverLocks(t *testing.T, m *member) {
	ctx, c := within(t, time.Minute), m.client
	info, err := lock.Inspect(ctx, c, "mutex")
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	old := info.Holders[0]
	require.Equal(t, []any{"writer", "migrating", note[fence.Token](t, m, "token")}, []any{old.Owner, old.Info, old.Token})
	mutex, rw, semaphore := lock.New(c, "mutex"), lock.NewRW(c, "rw"), lock.NewSemaphore(c, "semaphore", 3)
	_, err = mutex.TryAcquire(ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	_, err = rw.TryLock(ctx)
	require.ErrorIs(t, err, lock.ErrHeld)
	permits, err := semaphore.Inspect(ctx)
	require.NoError(t, err)
	require.Equal(t, []int64{2, 3}, []int64{permits.Used, permits.Limit})
	leaders := election.New[string](c, "election")
	leader, err := leaders.Leader(ctx)
	require.NoError(t, err)
	require.Equal(t, []any{"old", "writer", 1}, []any{leader.Value, leader.ID, leader.Priority})

	bubble.Sleep(sessionEnd)
	delayed := lock.New(c, "delayed", lock.WithDelay(20*time.Second))
	require.ErrorIs(t, delayed.Do(within(t, 18*time.Second), succeed), context.DeadlineExceeded)
	require.NoError(t, delayed.Do(ctx, succeed))
	require.NoError(t, mutex.Do(ctx, func(_ context.Context, h *lock.Held) error {
		require.Greater(t, h.Token(), old.Token)
		return nil
	}))
	require.NoError(t, rw.Do(ctx, succeed))
	require.NoError(t, semaphore.Do(ctx, 3, succeed))
	leadership, err := leaders.Campaign(ctx, "new")
	require.NoError(t, err)
	require.Greater(t, leadership.Term(), leader.Term)
	require.NoError(t, leadership.Resign(ctx))
}

func succeed[Hold any](context.Context, Hold) error { return nil }

func skipDailyRun(t *testing.T, m *member) {
	bubble.Sleep(sessionEnd)
	var skipped *lock.SkippedError
	require.ErrorAs(t, lock.New(m.client, "daily").OncePer(24*time.Hour).Do(within(t, time.Minute), succeed), &skipped)
}

func expireRegistrations(t *testing.T, m *member) {
	ctx := within(t, time.Minute)
	service, err := discovery.List[string](ctx, m.client, "web")
	require.NoError(t, err)
	want := discovery.Instance[string]{Service: "web", ID: "w1", Addr: "192.0.2.1:80", Zone: "z", Weight: 1, Meta: "m"}
	require.Equal(t, []discovery.Instance[string]{want}, service.Instances)

	views := take(t, 2, membership.Members[string](ctx, m.client, "fleet"))
	require.Len(t, views[0].Members, 1)
	require.Equal(t, []string{"f1", "m"}, []string{views[0].Members[0].ID, views[0].Members[0].Meta})
	require.Empty(t, views[1].Members)
	service, err = discovery.List[string](ctx, m.client, "web")
	require.NoError(t, err)
	require.Empty(t, service.Instances)
}
