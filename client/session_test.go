package client

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// The figures of a session of ten seconds, as the package documents them.
const (
	suspectAfter = 5 * time.Second
	lostAfter    = 10*time.Second - 10*time.Millisecond - 2*time.Second
)

// change is a state of a session, and when it began.
type change struct {
	state State
	after time.Duration // since start
}

// record collects a session's states until it is lost.
func record(s *Session, start time.Time) func() []change {
	var out []change
	done := make(chan struct{})
	go func() {
		defer close(done)
		for state := range s.States(context.Background()) {
			out = append(out, change{state, time.Since(start)})
		}
	}()
	return func() []change { <-done; return out }
}

// TestSessionLives: for an hour, over one stream, with six renewals a TTL.
func TestSessionLives(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		states := record(s, time.Now())
		other, err := c.NewSession(ctx, SessionTTL(20*time.Second))
		require.NoError(t, err)
		pass(time.Hour)
		require.Equal(t, Active, s.State())
		require.Equal(t, Active, other.State())
		require.Equal(t, 1, fake.total("LeaseKeepAlive"), "one stream for both")
		require.InDelta(t, 3600*(6.0/10+6.0/20)/0.95, fake.total("renew"), 100, "jitter shortens the mean interval by 5 %")
		require.NoError(t, s.Close(ctx))
		require.Equal(t, []change{{Active, 0}, {Lost, time.Hour}}, states())
		require.NotContains(t, fake.store.leases, int64(s.ID()))
	})
}

// TestSessionDeadline: when the cluster is gone, trust ends when it must, counted from when the last acknowledged
// renewal was sent, and before the lease can end.
//
// Guarantee of docs/guarantees.md: Sessions.
func TestSessionDeadline(t *testing.T) {
	for _, slowness := range []time.Duration{0, 600 * time.Millisecond} {
		inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
			// When the last renewal was sent that was executed, and so acknowledged.
			var sent atomic.Pointer[time.Time]
			m := fake.members["a"]
			m.set(func(m *fakeMember) {
				m.slow = func(method string) time.Duration {
					if method == "LeaseGrant" || method == "renew" {
						return slowness
					}
					return 0
				}
				m.drop = func(method string, n int) (error, error) {
					if method == "LeaseGrant" || method == "renew" {
						at := time.Now().Add(-slowness)
						sent.Store(&at)
					}
					return nil, nil
				}
			})
			s, err := c.Session(ctx)
			require.NoError(t, err)
			start := time.Now()
			states := record(s, start)
			pass(30 * time.Second)
			synctest.Wait()
			m.stop()
			last := sent.Load().Sub(start)

			<-s.Context().Done()
			require.Equal(t, []change{{Active, 0}, {Suspect, last + suspectAfter}, {Lost, last + lostAfter}}, states())
			require.Zero(t, s.Remaining())
			cause := context.Cause(s.Context())
			require.Equal(t, cause, s.Err())
			require.ErrorIs(t, cause, ErrSessionLost)
			require.ErrorIs(t, cause, ErrSessionExpired)
			require.NotErrorIs(t, cause, ErrSessionClosed)
			var lost *SessionError
			require.ErrorAs(t, cause, &lost)
			require.True(t, sent.Load().Equal(lost.Renewed))
			fake.store.mu.Lock()
			require.NotNil(t, fake.store.leases[int64(s.ID())], "the server's lease outlives our trust")
			fake.store.mu.Unlock()

			// The next session of the client is another one, once there is a cluster again.
			m.start()
			next, err := c.Session(ctx)
			require.NoError(t, err)
			require.NotEqual(t, s.ID(), next.ID())
			require.Equal(t, Lost, s.State())
		})
	}
}

// TestSessionAfterTheEndOfAnother: whatever was under way when the last session ended, the next one is renewed.
func TestSessionAfterTheEndOfAnother(t *testing.T) {
	for name, end := range map[string]func(ctx context.Context, m *fakeMember, s *Session){
		"closed": func(ctx context.Context, _ *fakeMember, s *Session) { _ = s.Close(ctx) },
		"lost": func(_ context.Context, m *fakeMember, s *Session) {
			m.stop()
			<-s.Context().Done()
			m.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
				for range 3 {
					s, err := c.NewSession(ctx)
					require.NoError(t, err)
					synctest.Wait() // the stream of renewals is open, and none was sent
					end(ctx, fake.members["a"], s)
				}
				s, err := c.NewSession(ctx)
				require.NoError(t, err)
				pass(time.Minute)
				require.Equal(t, Active, s.State())
			})
		})
	}
}

// TestSessionBesideALongerOne: the pause after a failure is a part of the TTL, and that of an hour is no pause for ten
// seconds.
func TestSessionBesideALongerOne(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		long, err := c.NewSession(ctx, SessionTTL(time.Hour))
		require.NoError(t, err)
		m := fake.members["a"]
		m.set(func(m *fakeMember) { m.noLeader = true })
		m.breakStreams()
		pass(time.Second) // and the next one was refused
		m.set(func(m *fakeMember) { m.noLeader = false })
		s, err := c.Session(ctx)
		require.NoError(t, err)
		pass(time.Minute)
		require.Equal(t, Active, s.State())
		require.Equal(t, Active, long.State())
	})
}

// fullTransport opens streams that take nothing, as gRPC's do while it opens them anew and waits for a connection.
type fullTransport struct{ conn.Transport }

type fullStream struct{ deafStream }

func (s fullStream) SendMsg(any) error { <-s.ctx.Done(); return s.ctx.Err() }

func (fullTransport) Stream(ctx context.Context, _ *conn.Endpoint, _ *grpc.StreamDesc, _ string) (grpc.ClientStream, error) {
	return fullStream{deafStream{ctx: ctx}}, nil
}

// TestDeadlineWhileSending: a session ends in time although its renewal can not even be sent.
func TestDeadlineWhileSending(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		c.core.transport = fullTransport{c.core.transport}
		s, err := c.Session(ctx)
		require.NoError(t, err)
		require.Equal(t, lostAfter, took(func() { <-s.Context().Done() }))
	})
}

// TestSessionThatWasWaitedFor is not lost when it is made, however long there was nobody to grant it.
func TestSessionThatWasWaitedFor(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		fake.members["a"].stop()
		time.AfterFunc(lostAfter, fake.members["a"].start)
		s, err := c.Session(ctx)
		require.NoError(t, err)
		require.Equal(t, Active, s.State())
	})
}

// TestFailedGrantLeavesNoLease: the server grants it, but no response arrives in time.
//
// Guarantee of client: Failed grants.
func TestFailedGrantLeavesNoLease(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		fake.members["a"].set(func(m *fakeMember) {
			m.drop = func(method string, _ int) (before, after error) {
				if method == "LeaseGrant" {
					after = rpctypes.ErrGRPCTimeout
				}
				return nil, after
			}
		})
		_, err := c.Grant(ctx, time.Hour)
		require.ErrorIs(t, err, ErrUncertain)
		_, err = c.NewSession(ctx, SessionTTL(time.Hour))
		require.ErrorIs(t, err, ErrUncertain)
		pass(time.Second)
		fake.store.mu.Lock()
		defer fake.store.mu.Unlock()
		require.Empty(t, fake.store.leases)
	})
}

// TestSessionMovesOn: a member that is killed, hangs or has no leader does not cost a session, however short.
func TestSessionMovesOn(t *testing.T) {
	for name, fault := range map[string]func(m *fakeMember){
		"killed":    func(m *fakeMember) { m.stop() },
		"hangs":     func(m *fakeMember) { m.set(func(m *fakeMember) { m.hang = make(chan struct{}) }) },
		"no leader": func(m *fakeMember) { m.set(func(m *fakeMember) { m.noLeader = true }); m.breakStreams() },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
				s, err := c.NewSession(ctx, SessionTTL(2*time.Second))
				require.NoError(t, err)
				states := record(s, time.Now())
				for range 2 {
					pass(10 * time.Second)
					fault(fake.using(c))
				}
				pass(10 * time.Second)
				require.Equal(t, Active, s.State())
				require.NoError(t, s.Close(ctx))
				require.Equal(t, []change{{Active, 0}, {Lost, 30 * time.Second}}, states(), "never even suspect")
			})
		})
	}
}

// TestSlowClusterKeepsSessions: when every renewal takes long everywhere, the session must not be lost to haste.
func TestSlowClusterKeepsSessions(t *testing.T) {
	inBubble(t, 2, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		for _, m := range fake.members {
			m.set(func(m *fakeMember) {
				m.slow = func(method string) time.Duration {
					if method == "renew" {
						return 1500 * time.Millisecond
					}
					return 0
				}
			})
		}
		pass(10 * time.Minute)
		require.NotEqual(t, Lost, s.State())
	})
}

func TestSessionRevoked(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		fake.store.mu.Lock()
		fake.store.revoke(int64(s.ID()))
		fake.store.mu.Unlock()
		require.Less(t, took(func() { <-s.Context().Done() }), 4*time.Second, "the next renewal tells it")
		require.ErrorIs(t, s.Err(), ErrSessionRevoked)
		require.ErrorIs(t, s.Err(), ErrSessionLost)
		require.NoError(t, s.Close(ctx), "that it is gone already is no error")
	})
}

// Who has learned elsewhere that the lease is gone need not wait for the next renewal.
func TestDoubt(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		s.Doubt()
		pass(time.Second)
		require.Equal(t, Active, s.State(), "it was a mistake")
		require.NoError(t, c.Revoke(ctx, s.ID()))
		_, err = c.Put(ctx, "a", nil, WithLease(s.ID()))
		require.ErrorIs(t, err, ErrLeaseNotFound)
		require.Equal(t, Active, s.State(), "nobody has told it")
		begin := time.Now()
		s.Doubt()
		<-s.Context().Done()
		require.ErrorIs(t, s.Err(), ErrSessionRevoked)
		require.Less(t, time.Since(begin), time.Second)
		s.Doubt() // no effect
	})
}

// A caller that has met the revocation and tries again at once must not get the same session.
func TestDoubtedDefaultSessionIsCheckedBeforeItIsReturned(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, _ *fakeCluster, c *Client) {
		first, err := c.Session(ctx)
		require.NoError(t, err)
		first.Doubt()
		same, err := c.Session(ctx)
		require.NoError(t, err)
		require.Same(t, first, same)

		require.NoError(t, c.Revoke(ctx, first.ID()))
		first.Doubt()
		next, err := c.Session(ctx)
		require.NoError(t, err)
		require.NotEqual(t, first.ID(), next.ID())
		require.ErrorIs(t, first.Err(), ErrSessionRevoked)
	})
}

// TestSuspension: after a short suspension a session is Suspect until a new renewal is acknowledged. After one that outlasts
// the local deadline its context ends, with or without a cluster, although the program does not look at it.
//
// Guarantee of client: Suspension.
func TestSuspension(t *testing.T) {
	for _, reachable := range []bool{true, false} {
		bubble.Test(t, func(t *testing.T) {
			fake := newFakeCluster(1)
			defer fake.stop()
			c, resume, err := NewSuspendable(fake.config())
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			s, err := c.Session(t.Context())
			require.NoError(t, err)
			synctest.Wait() // the renewer waits, and does not see the jump before the session does

			resume(6 * time.Second)
			state, remaining := s.look() // once, because the renewal that it requests may be quick
			require.Equal(t, Suspect, state)
			require.Equal(t, lostAfter-6*time.Second, remaining)
			synctest.Wait()
			require.Equal(t, Active, s.State())
			require.Equal(t, 1, fake.total("renew"))

			if !reachable {
				fake.members["a"].stop()
				synctest.Wait()
			}
			resume(time.Hour)
			require.LessOrEqual(t, took(func() { <-s.Context().Done() }), renew.ClockInterval)
			require.ErrorIs(t, s.Err(), ErrSessionExpired)
			require.ErrorContains(t, s.Err(), "suspended, or its clock set forward, for 1h0m0s")
		})
	}
}

// TestOwnSessionIsMadeOnce, however many ask for it at the same time, and not by one who has given up.
func TestOwnSessionIsMadeOnce(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		fake.members["a"].set(func(m *fakeMember) {
			m.slow = func(method string) time.Duration { return time.Second }
		})
		impatient, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				if i%2 == 0 {
					s, err := c.Session(ctx)
					require.NoError(t, err)
					require.Equal(t, Active, s.State())
					return
				}
				_, err := c.Namespace("x").Session(impatient)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			})
		}
		wg.Wait()
		fake.store.mu.Lock()
		defer fake.store.mu.Unlock()
		require.LessOrEqual(t, len(fake.store.leases), 2, "one was granted to the impatient, who did not hear of it")
	})
}

func TestSessionStates(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(ctx)
		time.AfterFunc(time.Second, cancel)
		n := 0
		for state := range s.States(ctx) {
			require.Equal(t, Active, state)
			n++
		}
		require.Equal(t, 1, n, "the loop ended with its context")
		for range s.States(t.Context()) {
			break
		}
		require.Equal(t, []string{"active", "suspect", "lost"}, []string{Active.String(), Suspect.String(), Lost.String()})
	})
}

// TestCloseIsBounded: without a cluster, closing a session takes as long as its context allows, and closing the client a
// second.
func TestCloseIsBounded(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		own, err := c.NewSession(ctx)
		require.NoError(t, err)
		fake.members["a"].stop()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.Equal(t, time.Second, took(func() { err = own.Close(short) }))
		require.ErrorIs(t, err, ErrUnavailable)
		require.ErrorIs(t, own.Err(), ErrSessionClosed, "for this process it is closed in any case")
		require.Equal(t, closeTimeout, took(func() { require.NoError(t, c.Close()) }))
		require.ErrorIs(t, s.Err(), ErrClosed)
	})
}

// TestCloseRevokes: what the sessions of a client own is free when the client is closed.
func TestCloseRevokes(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		s, err := c.Session(ctx)
		require.NoError(t, err)
		_, err = c.NewSession(ctx)
		require.NoError(t, err)
		_, err = c.Put(ctx, "a", []byte("1"), WithLease(s.ID()))
		require.NoError(t, err)
		require.NoError(t, c.Close())
		require.Empty(t, fake.store.leases)
		require.Empty(t, fake.value("a"))
		require.ErrorIs(t, s.Err(), ErrClosed)
		require.NotErrorIs(t, s.Err(), ErrSessionLost)
	})
}
