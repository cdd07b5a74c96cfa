//go:build integration

package careless

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// runStage runs a test on a new stage, as a parallel subtest.
func runStage(t *testing.T, name string, h hold, test func(*stage)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		bubble.Test(t, func(t *testing.T) { test(newStage(t, h, false)) })
	})
}

func (p *party) session() *client.Session {
	session, err := p.client.Session(p.Context())
	require.NoError(p, err)
	return session
}

// loseSession cuts the party off until just after its session is lost, and returns at the loss.
func (p *party) loseSession() {
	session := p.session()
	p.cut(session.Remaining() + time.Millisecond)
	<-session.Context().Done()
}

// sessionEnd is a way to end a party's session after which the client waits for its holders.
type sessionEnd struct {
	name    string
	crashes bool
	cause   func(*stage, *party)
}

var sessionEnds = []sessionEnd{
	{name: "Client.Close", cause: func(s *stage, p *party) { s.async(p.client.Close) }},
	{name: "Session.Close", crashes: true, cause: func(s *stage, p *party) {
		session := p.session()
		s.async(func() error { return session.Close(context.Background()) })
	}},
	{name: "loss", crashes: true, cause: func(_ *stage, p *party) { p.loseSession() }},
}

// stopsIn returns a function whose first call needs d to stop.
func (s *stage) stopsIn(d time.Duration) (fn function, stopped func() bool) {
	var done atomic.Bool
	return func(ctx context.Context, _ func() *client.GuardedTxn) error {
		if done.Load() {
			return nil
		}
		<-ctx.Done()
		s.member.Elapse(d)
		done.Store(true)
		return ctx.Err()
	}, done.Load
}

// Guarantee of docs/guarantees.md: Running functions.
func TestReconnectedClientKeepsTheHoldOfAFunctionOrHandle(t *testing.T) {
	for _, h := range holdsAndHandles() {
		runStage(t, h.name, h, func(s *stage) {
			s.holder.retries = true
			s.rival.retries = true
			fn, stopped := s.stopsIn(ttl - time.Second)
			s.startHolder(fn)
			s.startRival()
			s.holder.loseSession()
			s.await("the holder to stop", stopped)
			s.holder.cancel()
			s.feed(0)
			if h.traits&delays != 0 {
				s.member.Elapse(2 * time.Minute)
				require.Zero(s, s.rivalCalls.Load(), "the delay counts from the function's end")
				s.awaitRival()
			}
			s.requireRivalSoon()
			require.NotContains(s, s.logged(), loglimit.OverrunWarning)
		})
	}
}

// keepLease makes the party's client wait for a function until the test ends. It returns a check that it still does.
func (s *stage) keepLease(p *party) (requireKept func()) {
	session := p.session()
	leave, err := session.Enter()
	require.NoError(s, err)
	context.AfterFunc(s.Context(), leave)
	observer, _ := s.member.ClientWith(client.Config{})
	return func() {
		_, err := observer.TimeToLive(s.Context(), session.ID())
		require.NoError(s, err, "the keys have lasted as long as the lease")
	}
}

func TestFinishedHolderDoesNotWaitForTheOthersOfItsSession(t *testing.T) {
	for _, h := range holdsAndHandles() {
		possible := slices.DeleteFunc(slices.Clone(sessionEnds), func(e sessionEnd) bool { return e.crashes && h.traits&delays != 0 })
		for _, e := range possible {
			runStage(t, h.name+"/"+e.name, h, func(s *stage) {
				s.holder.retries = e.crashes
				s.rival.retries = e.crashes
				fn, stopped := s.stopsIn(retryPause)
				s.startHolder(fn)
				s.startRival()
				requireKept := s.keepLease(s.holder)
				e.cause(s, s.holder)
				s.await("the holder to stop", stopped)
				s.holder.cancel()
				s.feed(0)
				s.awaitRival()
				requireKept()
			})
		}
	}
}

func TestCloseDoesNotKeepAFinishedHoldForAnotherSession(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, holds[0], false)
		s.startHolder(obedient)
		s.startRival()
		other, err := s.holder.client.NewSession(t.Context())
		require.NoError(t, err)
		leave, err := other.Enter()
		require.NoError(t, err)
		defer leave()
		s.async(s.holder.client.Close)
		s.member.Elapse(retryPause)
		require.Positive(t, s.rivalCalls.Load())
	})
}

// A successor may claim what the last holder had on its lease, such as the id of a registration.
func TestLastHoldEndsTogetherWithTheOtherKeysOfItsLease(t *testing.T) {
	for _, h := range queued() {
		for _, e := range sessionEnds {
			runStage(t, h.name+"/"+e.name, h, func(s *stage) {
				fn, _ := s.stopsIn(retryPause)
				s.startHolder(fn)
				lease := s.holder.session().ID()
				put, err := s.holder.client.Put(s.Context(), "primary", nil, client.WithLease(lease))
				require.NoError(s, err)
				e.cause(s, s.holder)
				for ev, err := range s.rival.client.Watch(s.Context(), "primary", client.FromRevision(put.Revision+1)) {
					require.NoError(s, err)
					require.Equal(s, s.leasedKeys(lease, put.Revision), s.leasedKeys(lease, ev.KV.ModRevision-1))
					break
				}
			})
		}
	}
}

// Only a holder that delays the revocation is a reason to pass a lock on before the other keys of its lease are gone.
func TestReleasedLockWaitsForASlowRevocation(t *testing.T) {
	const latency = 500 * time.Millisecond
	slowRevoke := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if strings.HasSuffix(method, "/LeaseRevoke") {
			backoff.Sleep(ctx, latency)
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		s := newStage(t, holds[0], false)
		c, _ := s.member.ClientWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(slowRevoke)}})
		session, err := c.NewSession(ctx)
		require.NoError(t, err)
		_, err = c.Put(ctx, "primary", nil, client.WithLease(session.ID()))
		require.NoError(t, err)
		held, err := lock.New(c, name, lock.WithSession(session)).Acquire(ctx)
		require.NoError(t, err)

		unrelated, err := c.NewSession(ctx)
		require.NoError(t, err)
		release, err := unrelated.Hold()
		require.NoError(t, err)
		defer release()
		s.async(func() error { return unrelated.Close(context.Background()) })
		<-unrelated.Context().Done()

		s.async(func() error { return session.Close(context.Background()) })
		<-held.Context().Done()
		require.ErrorIs(t, held.Release(ctx), lock.ErrLost)
		_, err = lock.New(s.rival.client, name).Acquire(ctx)
		require.NoError(t, err)
		require.Empty(t, s.leasedKeys(session.ID(), 0))
	})
}

// leasedKeys returns the keys that a lease had at a revision.
func (s *stage) leasedKeys(lease client.LeaseID, rev client.Revision) (keys []string) {
	all, err := s.rival.client.Get(s.Context(), "", client.Prefix(), client.AtRevision(rev))
	require.NoError(s, err)
	for _, kv := range all.KVs {
		if kv.Lease == lease {
			keys = append(keys, kv.Key)
		}
	}
	return keys
}

// The program releases its lost handle without waiting for the goroutine that works under it.
func TestLostHoldKeepsItsStopTimeAfterARelease(t *testing.T) {
	for _, w := range handles {
		if w.traits&delays != 0 || w.feed != nil { // a delay lasts longer, and a finished job has no successor
			continue
		}
		runStage(t, w.name, w.hold(), func(s *stage) {
			s.rival.retries = true
			h := s.take(w)
			s.startRival()
			requireKept := s.keepLease(s.holder)
			s.holder.loseSession()
			<-h.ctx.Done()
			s.async(func() error {
				_ = h.giveUp(h.ctx) // it may report the loss
				return nil
			})
			s.member.Elapse(stopTime - time.Millisecond)
			require.Zero(s, s.rivalCalls.Load())
			s.requireRivalSoon()
			requireKept()
		})
	}
}

func TestForgottenHandleDelaysItsSuccessorForATTLAfterALoss(t *testing.T) {
	for _, w := range handles {
		if w.traits&delays != 0 {
			continue
		}
		runStage(t, w.name, w.hold(), func(s *stage) {
			s.rival.retries = true
			s.take(w)
			s.startRival()
			s.holder.loseSession()
			s.member.Elapse(ttl - time.Millisecond)
			require.Zero(s, s.rivalCalls.Load())
			s.requireRivalSoon()
		})
	}
}

// Guarantee of docs/guarantees.md: Running functions.
func TestHandleThatFinishesLateEndsTheWaitAtOnce(t *testing.T) {
	register := handleWay{name: "Register", take: func(ctx context.Context, p *party) (handle, error) {
		instance := discovery.Instance[int]{Service: "mail", Addr: "a.example:80"}
		r, err := discovery.Register(ctx, p.client, instance, discovery.WithSession(p.session()))
		if err != nil {
			return handle{}, err
		}
		return handle{r.Context(), r.Close}, nil
	}}
	for _, w := range append(slices.Clone(handles), register) {
		runStage(t, w.name, w.hold(), func(s *stage) {
			h := s.take(w)
			lease := s.holder.session().ID()
			s.holder.loseSession()
			s.member.Elapse(ttl / 2)
			_, err := s.rival.client.TimeToLive(s.Context(), lease)
			require.NoError(s, err)

			_ = h.giveUp(s.Context()) // it may report the loss
			s.member.Elapse(retryPause)
			_, err = s.rival.client.TimeToLive(s.Context(), lease)
			require.ErrorIs(s, err, client.ErrLeaseNotFound)
		})
	}
}

func TestCloseDoesNotWaitForTheLostSessionOfAnotherClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, hold{}, false)
		ctx := t.Context()
		c := s.rival.client
		session := s.holder.session()
		_, err := lock.New(c, name, lock.WithSession(session)).Acquire(ctx)
		require.NoError(t, err)
		_, err = discovery.Register(ctx, c, discovery.Instance[int]{Service: "mail", Addr: "a.example:80"}, discovery.WithSession(session))
		require.NoError(t, err)
		s.holder.loseSession()
		s.member.Elapse(stopTime + time.Second)
		began := time.Now()
		require.NoError(t, c.Close())
		require.Less(t, time.Since(began), time.Second)
	})
}

// queued returns the holds whose waiters stand in a queue.
func queued() []hold {
	return slices.DeleteFunc(holdsAndHandles(), func(h hold) bool { return h.traits&rejoins == 0 })
}

// startWaiter makes the rival wait for the hold, in a single call.
func (s *stage) startWaiter() {
	run := s.hold.run
	if s.hold.rival != nil {
		run = s.hold.rival
	}
	fn := s.counted(&s.rivalCalls, func(context.Context, func() *client.GuardedTxn) error { return nil })
	s.rival.start(func(ctx context.Context) error { return run(ctx, s.rival, fn) })
	s.member.Elapse(time.Second)
}

func TestFinishedWaiterDoesNotWaitForTheHoldersOfItsSession(t *testing.T) {
	for _, h := range queued() {
		for _, e := range sessionEnds {
			runStage(t, h.name+"/"+e.name, h, func(s *stage) {
				s.startHolder(obedient)
				s.startWaiter()
				lease := s.rival.session().ID()
				s.keepLease(s.rival)
				e.cause(s, s.rival)
				s.member.Elapse(time.Second)
				info, err := s.holder.client.TimeToLive(s.Context(), lease)
				require.NoError(s, err)
				require.Empty(s, info.Keys)
			})
		}
	}
}

func TestLateReleaseOfALostHandleSparesTheNextHolderOfItsSession(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, holds[0], false)
		first, err := lock.New(s.holder.client, name).Acquire(t.Context())
		require.NoError(t, err)
		_, err = s.rival.client.Delete(t.Context(), first.Key())
		require.NoError(t, err)
		fn, _ := s.stopsIn(ttl / 2)
		s.startHolder(fn)
		s.startRival()
		s.holder.loseSession()
		require.ErrorIs(t, first.Release(t.Context()), lock.ErrLost)
		s.awaitRival()
	})
}

func TestWaiterOutlastsAnOutageThatItsLeaseWould(t *testing.T) {
	for _, h := range queued() {
		runStage(t, h.name, h, func(s *stage) {
			s.startHolder(obedient)
			s.startWaiter()
			for range 2 {
				s.rival.cut(s.rival.session().LeaseRemaining() - 400*time.Millisecond)
				s.member.Elapse(2 * ttl)
			}
			s.holder.cancel()
			<-s.rival.done
			require.NoError(s, s.rival.err)
			require.EqualValues(s, 1, s.rivalCalls.Load())
		})
	}
}

func TestWaiterFailsInALongerOutage(t *testing.T) {
	for _, h := range queued() {
		runStage(t, h.name, h, func(s *stage) {
			s.startHolder(obedient)
			s.startWaiter()
			began := time.Now()
			s.rival.cut(ttl + time.Second)
			<-s.rival.done
			require.ErrorIs(s, s.rival.err, client.ErrSessionExpired)
			require.NotErrorIs(s, s.rival.err, context.DeadlineExceeded)
			require.LessOrEqual(s, time.Since(began), ttl)
		})
	}
}

// keepInOwnSession makes the rival take a lock in a new session, and never release it.
func keepInOwnSession(sessionTTL time.Duration) func(*stage) {
	return func(s *stage) {
		own, err := s.rival.client.NewSession(s.Context(), client.SessionTTL(sessionTTL))
		require.NoError(s, err)
		_, err = lock.New(s.rival.client, "first", lock.WithSession(own)).Acquire(s.Context())
		require.NoError(s, err)
	}
}

func TestWaiterFailsIfAnotherSessionIsLostLaterInTheOutage(t *testing.T) {
	for _, h := range queued() {
		runStage(t, h.name, h, func(s *stage) {
			s.startHolder(obedient)
			s.startWaiter()
			session := s.rival.session()
			session.Doubt() // renews it now, so that it is lost one second before the other
			s.member.Elapse(time.Second)
			keepInOwnSession(ttl)(s)
			s.rival.cut(session.LeaseRemaining() - 500*time.Millisecond)
			s.holder.cancel()
			<-s.rival.done
			require.ErrorIs(s, s.rival.err, client.ErrSessionExpired)
			require.Zero(s, s.rivalCalls.Load())
		})
	}
}

func TestWaiterJoinsAgainOnlyIfTheHoldersOfLostSessionsFinish(t *testing.T) {
	for name, tt := range map[string]struct {
		hold func(*stage)
		want error
	}{
		"its caller keeps a first lock": {want: lock.ErrLost, hold: func(s *stage) {
			_, err := lock.New(s.rival.client, "first").Acquire(s.Context())
			require.NoError(s, err)
		}},
		"that lock's own session is lost too": {want: lock.ErrLost, hold: keepInOwnSession(ttl / 2)},
		"that lock's own session is not lost": {hold: keepInOwnSession(3 * ttl)},
		"another function stops promptly": {hold: func(s *stage) {
			fn, _ := s.stopsIn(retryPause)
			s.background(func(ctx context.Context) {
				_ = lock.New(s.rival.client, "other").Do(ctx, func(ctx context.Context, _ *lock.Held) error { return fn(ctx, nil) })
			})
		}},
	} {
		runStage(t, name, holds[0], func(s *stage) {
			s.startHolder(obedient)
			tt.hold(s)
			s.startWaiter()
			s.rival.loseSession()
			s.holder.cancel()
			<-s.rival.done
			require.ErrorIs(s, s.rival.err, tt.want)
		})
	}
}

// The holder ignores its own context, and learns of the loss from the error of its wait.
func TestHolderThatWaitsForASecondLockStopsInTime(t *testing.T) {
	for _, h := range holdsAndHandles() {
		runStage(t, h.name, h, func(s *stage) {
			s.holder.retries = true
			s.rival.retries = true
			_, err := lock.New(s.rival.client, "second").Acquire(s.Context())
			require.NoError(s, err)
			s.startHolder(func(context.Context, func() *client.GuardedTxn) error {
				_, err := lock.New(s.holder.client, "second").Acquire(s.Context())
				s.member.Elapse(stopTime / 2)
				return err
			})
			s.startRival()
			s.holder.cut(time.Hour)
			s.awaitRival()
		})
	}
}

func TestSlowHandlerOfAReconnectedWorkerCountsNoCrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, hold{run: handleJobs, feed: feedQueue}, false)
		fn, _ := s.stopsIn(ttl / 2)
		s.startHolder(fn)
		s.startRival()
		s.holder.loseSession()
		s.await("the job's next run", func() bool { return s.holderCalls.Load()+s.rivalCalls.Load() > 1 })
		require.NotContains(t, s.logged(), "worker has died")
	})
}

func TestHandlerThatStopsWithItsLeaseIsNotAbandoned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, hold{run: handleJobs, feed: feedQueue}, false)
		session := s.holder.session()
		s.startHolder(func(context.Context, func() *client.GuardedTxn) error {
			<-session.RenewalContext().Done()
			s.member.Elapse(retryPause)
			return nil
		})
		s.holder.loseSession()
		s.member.Elapse(ttl / 2)
		require.NoError(t, s.rival.client.Revoke(t.Context(), session.ID()))
		s.member.Elapse(ttl)
		require.EqualValues(t, 2, s.holderCalls.Load())
		require.NotContains(t, s.logged(), "abandoned")
	})
}

func TestFunctionThatOutlastsItsLeaseIsLoggedOnce(t *testing.T) {
	for _, h := range holds {
		runStage(t, h.name, h, func(s *stage) {
			fn, stopped := s.stopsIn(ttl / 2)
			s.startHolder(fn)
			s.holder.cut(time.Hour)
			s.await("the holder to stop", stopped)
			require.NoError(s, s.holder.client.Close())
			require.Equal(s, 1, strings.Count(s.logged(), loglimit.OverrunWarning), s.logged())
		})
	}
}

func TestWaiterEndsWithTheSessionThatItWasGiven(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, holds[0], false)
		s.startHolder(obedient)
		wait := doLock(0, lock.WithSession(s.rival.session()))
		s.rival.start(func(ctx context.Context) error { return wait(ctx, s.rival, obedient) })
		s.member.Elapse(time.Second)
		s.rival.loseSession()
		lost := time.Now()
		<-s.rival.done
		require.ErrorIs(t, s.rival.err, lock.ErrLost)
		require.Zero(t, time.Since(lost))
	})
}

func TestWaitForAHandleThatRunsOutIsLoggedOnce(t *testing.T) {
	for _, w := range handles {
		for _, e := range sessionEnds {
			runStage(t, w.name+"/"+e.name, w.hold(), func(s *stage) {
				s.take(w)
				e.cause(s, s.holder)
				s.member.Elapse(2 * ttl)
				require.NoError(s, s.holder.client.Close())
				require.Equal(s, 1, strings.Count(s.logged(), loglimit.OverrunWarning), s.logged())
			})
		}
	}
}

func TestWaitThatRunsOutInALiveSessionIsLogged(t *testing.T) {
	for name, end := range map[string]func(*stage){
		"one lock of a set is deleted": func(s *stage) {
			s.take(handleWay{take: acquireAll})
			_, err := s.rival.client.Delete(s.Context(), "zone/", client.Prefix())
			require.NoError(s, err)
		},
		"a loop ends with an unfinished delivery": func(s *stage) {
			feedQueue(s.rival)
			for _, err := range s.holder.queue().Jobs(s.Context()) {
				require.NoError(s, err)
				break
			}
		},
	} {
		runStage(t, name, hold{}, func(s *stage) {
			end(s)
			s.member.Elapse(ttl)
			require.NoError(s, s.holder.client.Close())
			require.Equal(s, 1, strings.Count(s.logged(), loglimit.OverrunWarning), s.logged())
		})
	}
}

func TestCloseRemovesARegistrationWithoutAWarningOrDelayingALeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newStage(t, hold{run: lead}, false)
		_, err := discovery.Register(t.Context(), s.holder.client, discovery.Instance[int]{Service: "mail", Addr: "a.example:80"})
		require.NoError(t, err)
		s.startHolder(obedient)
		s.startRival()
		closed := s.async(s.holder.client.Close)
		s.member.Elapse(retryPause)
		require.Positive(t, s.rivalCalls.Load())
		s.await("Close", closed)
		require.NotContains(t, s.logged(), loglimit.OverrunWarning)
	})
}

func TestClosedRegistrationDoesNotWaitForTheHoldersOfItsSession(t *testing.T) {
	for _, e := range sessionEnds {
		runStage(t, e.name, hold{}, func(s *stage) {
			instance := discovery.Instance[int]{Service: "mail", Addr: "a.example:80"}
			r, err := discovery.Register(s.Context(), s.holder.client, instance, discovery.WithSession(s.holder.session()))
			require.NoError(s, err)
			requireKept := s.keepLease(s.holder)
			e.cause(s, s.holder)
			s.member.Elapse(time.Second)
			_, err = s.rival.client.GetOne(s.Context(), r.Key())
			require.NoError(s, err, "its owner may still be stopping")

			_ = r.Close(s.Context()) // it may report the end of the session
			s.member.Elapse(retryPause)
			_, err = s.rival.client.GetOne(s.Context(), r.Key())
			require.ErrorIs(s, err, client.ErrNotFound)
			requireKept()
		})
	}
}
