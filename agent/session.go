package agent

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	ttlMin = 2 * time.Second
	ttlMax = 24 * time.Hour
	// sessionIdle is how long a session outlives its last user, who is likely to ask for the same TTL again.
	sessionIdle = time.Minute
)

// sessionTTL returns the parameter ttl in whole seconds, as a lease has it, or 0 if it is absent.
func (r *request) sessionTTL() time.Duration {
	if !r.query.Has("ttl") {
		return 0
	}
	return time.Duration(roundUp(r.duration("ttl"), time.Second)) * time.Second
}

// sessions has one session for each TTL that callers use. The TTL 0 stands for the client's default session, which the
// recipes find themselves.
type sessions struct {
	client  *client.Client
	closing sync.WaitGroup

	mu    sync.Mutex // protects byTTL, and the fields users and idle of its values
	byTTL map[time.Duration]*sharedSession
}

type sharedSession struct {
	users int
	idle  *time.Timer // runs while there are no users

	turn    turns // protects session while there are users
	session *client.Session
}

// use keeps the session with a TTL open until done is called.
func (ss *sessions) use(ttl time.Duration) (done func()) {
	if ttl == 0 {
		return func() {}
	}
	shared := ss.addUser(ttl)
	return func() { ss.removeUser(ttl, shared) }
}

// get returns the session with a TTL, which it creates if there is none or the last one was lost. It returns nil for the TTL
// 0. Unless get fails, the caller must call done.
func (ss *sessions) get(ctx context.Context, ttl time.Duration) (_ *client.Session, done func(), _ error) {
	if ttl == 0 {
		return nil, func() {}, nil
	}
	shared := ss.addUser(ttl)
	session, err := shared.get(ctx, ss.client, ttl)
	if err != nil {
		ss.removeUser(ttl, shared)
		return nil, nil, err
	}
	return session, func() { ss.removeUser(ttl, shared) }, nil
}

// getLive is get, but returns the client's default session for the TTL 0. So it fails while the cluster is down, where a
// recipe would wait.
func (ss *sessions) getLive(ctx context.Context, ttl time.Duration) (_ *client.Session, done func(), _ error) {
	if ttl == 0 {
		session, err := ss.client.Session(ctx)
		return session, func() {}, err
	}
	return ss.get(ctx, ttl)
}

func (s *sharedSession) get(ctx context.Context, c *client.Client, ttl time.Duration) (*client.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout())
	defer cancel()
	if err := s.turn.take(ctx); err != nil {
		return nil, err
	}
	defer s.turn.give()
	if s.session != nil && s.session.Err() == nil {
		return s.session, nil
	}
	session, err := c.NewSession(ctx, client.SessionTTL(ttl))
	switch {
	case err == nil:
		s.session = session
	case typeOf(err) == errInternal: // the TTL is too short for the client's stop time
		err = errInvalid.errorf("parameter ttl=%v: %w", ttl, err)
	}
	return session, err
}

func (ss *sessions) addUser(ttl time.Duration) *sharedSession {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	shared := ss.byTTL[ttl]
	if shared == nil {
		shared = &sharedSession{turn: make(turns, 1)}
		if ss.byTTL == nil {
			ss.byTTL = make(map[time.Duration]*sharedSession)
		}
		ss.byTTL[ttl] = shared
	}
	shared.users++
	if shared.idle != nil {
		shared.idle.Stop()
	}
	return shared
}

func (ss *sessions) removeUser(ttl time.Duration, shared *sharedSession) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	shared.users--
	if shared.users > 0 {
		return
	}
	shared.idle = time.AfterFunc(sessionIdle, func() {
		ss.mu.Lock()
		defer ss.mu.Unlock()
		ss.closeIfUnusedLocked(ttl)
	})
}

func (ss *sessions) closeIfUnusedLocked(ttl time.Duration) {
	shared := ss.byTTL[ttl]
	if shared == nil || shared.users > 0 {
		return
	}
	shared.idle.Stop()
	delete(ss.byTTL, ttl)
	if shared.session != nil {
		ss.closing.Go(func() { _ = shared.session.Close(context.Background()) }) // after an error the lease expires
	}
}

// close closes the sessions, which have no users.
func (ss *sessions) close() {
	ss.mu.Lock()
	for ttl := range ss.byTTL {
		ss.closeIfUnusedLocked(ttl)
	}
	ss.mu.Unlock()
	ss.closing.Wait()
}
