package outage

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

const smallStoreBytes = 2 << 20

// Guarantee of server: Full store.
func TestCoordinationWithoutSpace(t *testing.T) {
	cases := map[string]func(*teams){
		"without users":                func(s *teams) { s.fillWithPuts("a") },
		"another team's puts":          func(s *teams) { s.withUsers().fillWithPuts("a") },
		"another team's registrations": func(s *teams) { s.withUsers().fillWithRegistrations("a") },
	}
	for name, fill := range testrun.Sample(cases, "without users", "another team's puts") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newTeams(t, smallStoreBytes)
				fill(s)
				s.coordinate("b")
				require.ErrorIs(t, errorOf(s.client("b").Grant(s.ctx, time.Minute)), client.ErrNoSpace)
			})
		})
	}
}

// coordinate checks that new processes of a team that has no space can coordinate, and can write nothing else.
func (s *teams) coordinate(team string) {
	s.useSession(s.client(team))
	s.useMutex(s.client(team))
	s.useSharedLocks(s.client(team))
	s.useElection(s.client(team), s.client(team))
	s.useRegistrations(s.client(team))
}

// ownValue is more than a full store or prefix has room for in these tests, and fits into any share of the reserve.
var ownValue = make([]byte, 200<<10)

// hasNoReserve checks a context that a program's code gets.
func (s *teams) hasNoReserve(ctx context.Context, c *client.Client) {
	s.Helper()
	assert.ErrorIs(s, errorOf(c.Put(ctx, "own", ownValue)), client.ErrNoSpace)
}

func (s *teams) refusesFenced(ctx context.Context, txn *client.GuardedTxn) {
	s.Helper()
	assert.ErrorIs(s, errorOf(txn.Then(client.OpPut("own", ownValue)).Commit(ctx)), client.ErrNoSpace)
}

func (s *teams) useSession(c *client.Client) {
	session, err := c.NewSession(s.ctx)
	require.NoError(s, err)
	s.hasNoReserve(session.Context(), c)
	s.hasNoReserve(session.LeaseContext(), c)
	persistent, err := cache.NewPersistent(c, "own", ownValue)
	require.NoError(s, err)
	s.member.Elapse(time.Second)
	require.ErrorIs(s, errorOf(c.GetOne(s.ctx, "own")), client.ErrNotFound)
	require.NoError(s, persistent.Close(s.ctx))
}

func (s *teams) useMutex(c *client.Client) {
	for _, l := range []*lock.Lock{
		lock.New(c, "plain"), lock.New(c, "delayed", lock.WithDelay(time.Second)), lock.New(c, "daily").OncePer(24 * time.Hour),
	} {
		require.NoError(s, l.Do(s.ctx, func(ctx context.Context, h *lock.Held) error {
			s.hasNoReserve(h.Context(), c)
			s.refusesFenced(ctx, h.Txn())
			return lock.RequestRelease(ctx, c, l.Name(), lock.Request{})
		}), l.Name())
	}
	require.NoError(s, errorOf(lock.AcquireAll(s.ctx, c, []string{"one", "two"})))
}

func (s *teams) useSharedLocks(c *client.Client) {
	upgradeable, err := lock.NewRW(c, "rw").ULock(s.ctx)
	require.NoError(s, err)
	writer, err := upgradeable.Upgrade(s.ctx)
	require.NoError(s, err)
	s.refusesFenced(writer.Context(), writer.Txn())
	require.NoError(s, errorOf(writer.Downgrade(s.ctx)))

	semaphore := lock.NewSemaphore(c, "semaphore", 2)
	permit, err := semaphore.Acquire(s.ctx, 2)
	require.NoError(s, err)
	s.refusesFenced(permit.Context(), permit.Txn())
	require.NoError(s, semaphore.SetLimit(s.ctx, 4))
	require.NoError(s, errorOf(semaphore.TryAcquire(s.ctx, 2)))
}

func (s *teams) useElection(c, other *client.Client) {
	e := election.New[string](c, "leader")
	s.start(func(ctx context.Context) error {
		return e.Run(ctx, "first", func(ctx context.Context, l *election.Leadership[string]) error {
			s.refusesFenced(ctx, l.Txn())
			assert.NoError(s, l.Proclaim(ctx, "proclaimed"))
			<-ctx.Done()
			return nil
		})
	})
	proclaimed := func() bool {
		leader, err := e.Leader(s.ctx)
		return err == nil && leader.Value == "proclaimed"
	}
	s.await("the first candidate leads", proclaimed)

	failure, ended := errors.New("the successor fails"), make(chan error, 1)
	successor := election.New[string](other, "leader", election.WithIdentity("successor"))
	go func() {
		ended <- successor.Run(s.ctx, "second", func(context.Context, *election.Leadership[string]) error { return failure })
	}()
	s.member.Elapse(time.Second)
	require.NoError(s, e.RequestHandOver(s.ctx, "successor", "a deployment"))
	require.ErrorIs(s, <-ended, failure)
	require.NoError(s, errorOf(c.GetOne(s.ctx, "leader"+layout.LastFailureSuffix)))
	s.await("the first candidate leads again", proclaimed)
}

func (s *teams) useRegistrations(c *client.Client) {
	instance, err := discovery.Register(s.ctx, c, discovery.Instance[string]{Service: "api", Addr: "h:1"})
	require.NoError(s, err)
	s.hasNoReserve(instance.Context(), c)
	member, err := membership.Join(s.ctx, c, "group", "m", "")
	require.NoError(s, err)
	s.hasNoReserve(member.Context(), c)
	require.NoError(s, member.Update(s.ctx, "a longer value"))

	session, err := c.Session(s.ctx)
	require.NoError(s, err)
	require.NoError(s, c.Revoke(s.ctx, session.ID()))
	for _, key := range []string{instance.Key(), member.Key()} {
		s.await(key+" is restored", func() bool { return errorOf(c.GetOne(s.ctx, key)) == nil })
	}
	require.NoError(s, discovery.Drain(s.ctx, c, "api", instance.ID()))
}
