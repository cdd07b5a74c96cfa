package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/renew"
)

// SessionStopTime is the session's stop time, instead of Config.SessionStopTime. Zero selects the default for its TTL.
func SessionStopTime(d time.Duration) SessionOption {
	return sessionOption(func(c *sessionConfig) { c.stopTime = d })
}

// checkStopTime refuses a stop time that a session with the TTL cannot have.
func checkStopTime(stopTime, ttl time.Duration) error {
	ttl = seconds(wholeSeconds(ttl))
	switch {
	case stopTime < 0:
		return fmt.Errorf("stop time %v is negative", stopTime)
	case stopTime > renew.StopTimeMax(ttl):
		return fmt.Errorf("stop time %v leaves no time to renew the lease: it must be at most two thirds of the TTL of %v",
			stopTime, ttl)
	}
	return nil
}

// StopTime returns how long a holder has to stop after its context has ended, before the next one can start. See
// "Stopping" in the package documentation.
func (s *Session) StopTime() time.Duration { return s.lease.StopTime() }

// Hold is for recipes, which call it before they return a handle that relies on the session. [Client.Close] and
// [Session.Close] then keep the lease until release is called, at most for the stop time. release may be called
// repeatedly. If the session has ended, Hold returns its error, and the handle must not be used.
func (s *Session) Hold() (release func(), err error) {
	s.holders.add() // before the check, because Close ends the session before it counts
	if err := s.Err(); err != nil {
		s.holders.done()
		return nil, err
	}
	var once sync.Once
	return func() { once.Do(s.holders.done) }, nil
}

// Enter is [Session.Hold] for a user's function, for which [Client.Close] waits up to a TTL. leave must be called once.
// If the session has ended, Enter returns its error, and the function must not be called.
func (s *Session) Enter() (leave func(), err error) {
	s.functions.add()
	release, err := s.Hold()
	if err != nil {
		s.functions.done()
		return nil, err
	}
	return func() {
		release()
		s.functions.done()
	}, nil
}

// end ends the session's context, which starts the stop time. Only the first call has an effect.
func (s *Session) end(cause error, stopTime time.Duration) {
	s.ending.Do(func() {
		s.cancel(cause)
		s.stopBy = time.Now().Add(stopTime)
	})
}

// awaitHolders waits until the lease may be revoked: all holders have finished, or have had the stop time. It returns
// false if ctx ends first. end must have returned.
func (s *Session) awaitHolders(ctx context.Context) bool {
	if errors.Is(s.Err(), ErrSessionRevoked) {
		return true
	}
	return s.holders.wait(ctx, time.Until(s.stopBy)) || ctx.Err() == nil
}

// revokeLater revokes the lease of a session that has ended in the background, after delay and after its holders. If the client
// is closed first, Close does that.
func (s *Session) revokeLater(delay time.Duration) {
	co := s.core
	due := time.Now().Add(delay)
	done := s.beginRevocation()
	co.start(func() {
		defer done()
		if s.awaitHolders(co.ctx) {
			co.retryRevoke(s.id, time.Until(due))
		}
	})
}

// beginRevocation makes Client.Close revoke the session's lease, unless done is called first.
func (s *Session) beginRevocation() (done func()) {
	co := s.core
	co.mu.Lock()
	defer co.mu.Unlock()
	co.unrevoked[s]++
	return func() {
		co.mu.Lock()
		defer co.mu.Unlock()
		co.unrevoked[s]--
		if co.unrevoked[s] == 0 {
			delete(co.unrevoked, s)
		}
	}
}

// unrevokedSessions returns the sessions whose revocation has begun.
func (co *core) unrevokedSessions() []*Session {
	co.mu.Lock()
	defer co.mu.Unlock()
	return slices.Collect(maps.Keys(co.unrevoked))
}
