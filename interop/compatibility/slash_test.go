package compatibility_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// taker waits until it holds a lock or leads, and returns how to release or resign.
type taker func(ctx context.Context, name string) (release func(context.Context) error, err error)

// TestNamesThatEndInASlash lets our lock and election contend with etcd's, and with the server's services, for names
// that end in a slash. Each side waits for the other, on either server.
//
// Guarantee of recipes/lock: Locks of etcd's clients.
func TestNamesThatEndInASlash(t *testing.T) {
	for _, kind := range kinds() {
		t.Run(kind, func(t *testing.T) {
			s := startSide(t, kind, 1)
			c := ourClient(t, s.cluster.Endpoints())
			_, session := etcdSession(t, s)
			for rival, pair := range map[string]struct{ ours, theirs taker }{
				"Mutex":      {takeLock(c), takeMutex(session)},
				"v3lock":     {takeLock(c), takeLockService(s, session)},
				"Election":   {takeLeadership(c), takeElection(session)},
				"v3election": {takeLeadership(c), takeElectionService(s, session)},
			} {
				t.Run(rival, func(t *testing.T) {
					for _, name := range []string{"/my-lock/", "a//", "/"} {
						requireWaits(t, c, name, pair.ours, pair.theirs)
						requireWaits(t, c, name, pair.theirs, pair.ours)
					}
				})
			}
		})
	}
}

// requireWaits checks that second queues behind first, and follows it.
func requireWaits(t *testing.T, c *client.Client, name string, first, second taker) {
	ctx := interoptest.Context(t)
	release, err := first(ctx, name)
	require.NoError(t, err)
	followed := make(chan error, 1)
	go func() {
		release, err := second(ctx, name)
		if err == nil {
			err = release(ctx)
		}
		followed <- err
	}()
	for info, err := range lock.Watch(ctx, c, name) {
		require.NoError(t, err, "nobody waits for %q", name)
		if len(info.Waiters) == 1 {
			break
		}
	}
	require.Empty(t, followed, "%q", name)
	require.NoError(t, release(ctx))
	require.NoError(t, <-followed)
}

func takeLock(c *client.Client) taker {
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		held, err := lock.New(c, name).Acquire(ctx)
		if err != nil {
			return nil, err
		}
		return held.Release, nil
	}
}

func takeLeadership(c *client.Client) taker {
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		l, err := election.New[string](c, name).Campaign(ctx, "ours")
		if err != nil {
			return nil, err
		}
		return l.Resign, nil
	}
}

func takeMutex(session *concurrency.Session) taker {
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		m := concurrency.NewMutex(session, name)
		return m.Unlock, m.Lock(ctx)
	}
}

func takeElection(session *concurrency.Session) taker {
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		e := concurrency.NewElection(session, name)
		return e.Resign, e.Campaign(ctx, "theirs")
	}
}

func takeLockService(s *side, session *concurrency.Session) taker {
	locks := v3lockpb.NewLockClient(s.conn)
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		held, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())})
		return func(ctx context.Context) error {
			_, err := locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.GetKey()})
			return err
		}, err
	}
}

func takeElectionService(s *side, session *concurrency.Session) taker {
	elections := v3electionpb.NewElectionClient(s.conn)
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		led, err := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: int64(session.Lease())})
		return func(ctx context.Context) error {
			_, err := elections.Resign(ctx, &v3electionpb.ResignRequest{Leader: led.GetLeader()})
			return err
		}, err
	}
}
