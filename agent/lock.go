package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// heldLock is what the holders of all kinds of lock have.
type heldLock interface {
	Context() context.Context
	Remaining() time.Duration
	Release(context.Context) error
}

// lock holds a mutex, a read-write lock or permits of a semaphore.
func (a *Agent) lock(r *request) error {
	if err := r.checkLockKind(); err != nil {
		return err
	}
	endTurn, err := a.acquisitionTurn(r)
	if err != nil {
		return err
	}
	defer endTurn()
	ctx, cancel := a.waiting(r)
	defer cancel()
	trying := caller.OnWait(ctx, endTurn)
	if r.immediate() {
		trying, cancel = context.WithTimeout(trying, a.client.RequestTimeout())
		defer cancel()
	}
	session, done, err := a.sessions.getLive(trying, r.ttl)
	if err != nil {
		return cause(ctx, err)
	}
	defer done()
	held, err := a.acquire(trying, r, r.lockOptions(session))
	endTurn()
	if err != nil {
		return a.withHolder(r, cause(ctx, err))
	}
	h := &hold{ctx: held.Context(), remaining: held.Remaining, ttl: r.ttl, session: session}
	if fenced, ok := held.(interface{ Token() fence.Token }); ok {
		h.first.Token = fenced.Token()
	}
	return a.keepExclusive(r, h, held.Release)
}

func (r *request) checkLockKind() error {
	switch {
	case r.query.Has("mode") && r.query.Has("limit"):
		return errInvalid.errorf("parameters mode and limit cannot be combined: mode is for a read-write lock, and limit for a semaphore")
	case r.query.Has("permits") && !r.query.Has("limit"):
		return errInvalid.errorf("parameter permits needs the parameter limit, which makes the lock a semaphore")
	}
	return nil
}

// lockOptions leaves the default session to the recipe, whose waiters then outlast a loss of it.
func (r *request) lockOptions(session *client.Session) []lock.Option {
	opts := []lock.Option{lock.WithOwner(r.query.Get("owner")), lock.WithInfo(r.query.Get("info"))}
	if r.ttl > 0 {
		opts = append(opts, lock.WithSession(session))
	}
	return opts
}

// acquire takes the request's kind of lock.
func (a *Agent) acquire(ctx context.Context, r *request, opts []lock.Option) (heldLock, error) {
	switch {
	case r.query.Has("limit"):
		s := lock.NewSemaphore(a.client, r.name, int64(r.number("limit")), opts...)
		permits := int64(max(r.number("permits"), 1))
		return waitOrTry(r, s.Acquire, s.TryAcquire)(ctx, permits)
	case r.is("mode", "read"):
		l := lock.NewRW(a.client, r.name, opts...)
		return waitOrTry(r, l.RLock, l.TryRLock)(ctx)
	case r.is("mode", "write"):
		l := lock.NewRW(a.client, r.name, opts...)
		return waitOrTry(r, l.Lock, l.TryLock)(ctx)
	}
	l := lock.New(a.client, r.name, opts...)
	return waitOrTry(r, l.Acquire, l.TryAcquire)(ctx)
}

// waitOrTry returns try if the caller has asked not to wait.
func waitOrTry[F any](r *request, wait, try F) F {
	if r.immediate() {
		return try
	}
	return wait
}

// withHolder adds the lock's holder to the error of a wait that has ended, if the cluster names one.
func (a *Agent) withHolder(r *request, err error) error {
	if !errors.Is(err, errWaited) {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), waitMin)
	defer cancel()
	info, failure := lock.Inspect(ctx, a.client, r.name)
	if failure != nil || len(info.Holders) == 0 {
		return err
	}
	return fmt.Errorf("%w: %w", err, &lock.HeldError{Name: r.name, Holder: info.Holders[0]})
}
