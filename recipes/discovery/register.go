package discovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/internal/userjson"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// defaultDrainTimeout is how long Drain waits for watchers.
const defaultDrainTimeout = 5 * time.Second

// RegisterOption is an option of Register.
type RegisterOption func(*registerOptions)

type registerOptions struct {
	session  *client.Session
	health   Health
	drain    time.Duration
	conflict ephemeral.Conflict
}

// WithSession uses s instead of the client's default session, so the registration ends when s does. s must belong to
// the same cluster.
func WithSession(s *client.Session) RegisterOption { return func(o *registerOptions) { o.session = s } }

// WithHealth withdraws the instance from the service while its health check fails. It then gets no calls, even if the
// service has no other instance. The first result and each change of health are logged.
func WithHealth(h Health) RegisterOption {
	return func(o *registerOptions) { o.health = h.withDefaults() }
}

// WithDrainTimeout sets how long Drain waits after it has marked the instance as draining. Default 5 s.
func WithDrainTimeout(d time.Duration) RegisterOption {
	return func(o *registerOptions) { o.drain = d }
}

// WithWait makes Register wait while another instance has the id. Use it for programs that restart with the same id,
// whose old registration can last until its lease expires.
func WithWait() RegisterOption {
	return func(o *registerOptions) { o.conflict = ephemeral.WaitAtStart }
}

// Registration is an instance that is registered, until Close. It is safe for
// concurrent use.
type Registration[M any] struct {
	client      *client.Client
	service, id string
	by          string // the incarnation
	drain       time.Duration
	key         *ephemeral.Key
	stopChecks  func() // ends the health checks, and waits for their goroutine

	draining    chan struct{} // closed when the record says so
	setDraining func()        // closes draining, once
}

// Register adds the instance to its service and keeps it there until Close. An instance without an ID gets a random
// UUID. ctx applies only to the call, which includes waiting for the first successful check with [WithHealth], and for
// the id with [WithWait]. It is a wait.
//
// The registration restores itself after an outage, the loss of its session, or the deletion of its key. A wildcard
// address, such as "[::]:8080", is logged: callers would dial their own host.
//
// Errors include [ErrDuplicateID], [ErrName], ctx's error with the health check's last failure, and a rejected write. A
// Register that gives up leaves no key.
func Register[M any](ctx context.Context, c *client.Client, in Instance[M], opts ...RegisterOption) (*Registration[M], error) {
	o := registerOptions{drain: defaultDrainTimeout}
	for _, opt := range opts {
		opt(&o)
	}
	if in.ID == "" {
		in.ID = uuid.New().String()
	}
	r := &Registration[M]{client: c, service: in.Service, id: in.ID, by: uuid.New().String(), drain: o.drain, draining: make(chan struct{})}
	r.setDraining = sync.OnceFunc(func() { close(r.draining) })
	if err := errors.Join(checkService(in.Service), checkID(in.ID)); err != nil {
		return nil, err
	}
	in.State = Up
	if in.Addr == "" {
		return nil, fmt.Errorf("register %s: Addr is empty: %w", r.Key(), client.ErrInvalid)
	}
	if o.session != nil && o.session.Err() != nil { // before the wait for health
		return nil, fmt.Errorf("register %s: %w", r.Key(), o.session.Err())
	}
	rec, err := recordOf(in, r.by)
	if err != nil {
		return nil, fmt.Errorf("register %s: %w", r.Key(), err)
	}
	value, err := userjson.Marshal(rec)
	if err != nil {
		return nil, fmt.Errorf("register %s: %w", r.Key(), err)
	}
	r.warnIfWildcard(in.Addr)
	checker := r.newChecker(o)
	if err := checker.Await(ctx); err != nil {
		return nil, fmt.Errorf("register %s: %w", r.Key(), err)
	}
	r.key, err = ephemeral.Create(ctx, ephemeral.Config{
		Client: c, Session: o.session, Key: r.Key(), Conflict: o.conflict, Exclusive: true, Reserve: true,
		Owns: r.owns, Taken: r.taken, Removed: ErrClosed, Changed: r.changed, Last: drained, MarkHidden: setWithdrawn,
		Recipe: reporter, Name: in.Service,
	}, value)
	if err != nil {
		return nil, fmt.Errorf("register: %w", err)
	}
	r.stopChecks = r.watchHealth(checker)
	return r, nil
}

// owns reports whether this registration has written the value.
func (r *Registration[M]) owns(value []byte) bool {
	rec, err := decodeRecord(value)
	return err == nil && rec.By == r.by
}

func (r *Registration[M]) taken(kv client.KV) error {
	rec, _ := decodeRecord(kv.Value) // the address is optional in the error
	return &DuplicateError{Service: r.service, ID: r.id, Addr: rec.Addr, Lease: kv.Lease}
}

// changed notices a request to drain, by this process or by an operator.
func (r *Registration[M]) changed(value []byte) {
	if rec, err := decodeRecord(value); err == nil && rec.state() == Draining {
		r.setDraining()
	}
}

// change stores what f makes of the record.
func (r *Registration[M]) change(ctx context.Context, f func(*record) error) error {
	return r.key.Update(ctx, func(value []byte) ([]byte, error) {
		before, err := decodeRecord(value)
		if err != nil {
			return nil, err
		}
		next := before
		if err := f(&next); err != nil {
			return nil, err
		}
		if reflect.DeepEqual(before, next) {
			return value, nil // no write, even if an operator's edit is formatted differently
		}
		return json.Marshal(next)
	})
}

// ID returns the id of the instance.
func (r *Registration[M]) ID() string { return r.id }

// Key returns the key of the instance, without the client's namespace.
func (r *Registration[M]) Key() string { return prefix(r.service) + r.id }

// Instance returns the instance as others see it, or would if it were healthy.
func (r *Registration[M]) Instance() Instance[M] {
	// Metadata that an operator has replaced with another type is left zero.
	rec, _ := decodeRecord(r.key.Value())
	in, _ := instanceOf[M](r.service, r.id, rec)
	return in
}

// Registered reports whether the instance was in the store when last checked. It is false while the session is lost or
// the instance is unhealthy, and after Close. It is a cheap, local call.
func (r *Registration[M]) Registered() bool { return r.key.Rev() != 0 }

// Context returns a context that lasts as long as the registration. Losing the default session or the key does not end
// it, because both are restored. Its cause is [ErrClosed] after Close, a [*DuplicateError] if another instance has
// taken the id, or the error that ended the client or a session given by WithSession.
//
// When the client or that session is closed, the id stays taken until Close, at most for the session's stop time. An id is no
// lock, however: after the loss of the default session, another instance can take it before this context ends.
func (r *Registration[M]) Context() context.Context { return r.key.Context() }

// Draining returns a channel that is closed when the instance starts draining, by [Registration.Drain] or an operator's
// [Drain].
func (r *Registration[M]) Draining() <-chan struct{} { return r.draining }

// Update changes the instance. f modifies the current value, and the result is written, except for Service, ID and
// State. f runs on the calling goroutine and may use the registration. It runs again if the instance changes meanwhile,
// and its error is returned unchanged. It is a wait.
//
// Update returns once the change is stored, and waits through outages. If ctx ends first, the error can be
// [client.ErrUncertain]: the change may still be applied. That is also the error if a response was lost and an operator
// has edited the instance since; [Registration.Instance] then shows what is stored. A failed Update never ends the
// registration.
func (r *Registration[M]) Update(ctx context.Context, f func(in *Instance[M]) error) error {
	return r.change(ctx, func(rec *record) error {
		in, err := instanceOf[M](r.service, r.id, *rec)
		if err != nil {
			return err
		}
		if err := f(&in); err != nil {
			return err
		}
		if in.Addr == "" {
			return fmt.Errorf("update %s: Addr is empty: %w", r.Key(), client.ErrInvalid)
		}
		if in.Addr != rec.Addr {
			r.warnIfWildcard(in.Addr)
		}
		in.State = rec.state()
		*rec, err = recordOf(in, r.by)
		return err
	})
}

// Drain marks the instance as draining, and then waits for [WithDrainTimeout] so that clients can notice and finish their
// requests. The write is a request: if it fails or is not confirmed in time, Drain returns the error without that wait. It
// returns ctx's error if ctx ends first, but marks the instance even if ctx has already ended. The caller must still
// Close the registration.
//
// Keep serving until Close returns: etcd's resolver ignores the draining state. The last instance of a service gets calls
// even while it drains, and for a moment after Close.
//
// During a panic, a deferred Drain withdraws the instance instead, as Close does.
func (r *Registration[M]) Drain(ctx context.Context) error {
	if callback.Panicking() {
		r.withdraw()
	}
	writing, stop := lifecycle.GivingUp(ctx, r.Context(), r.client)
	defer stop()
	writing, cancel := retry.Bounded(writing, r.client)
	defer cancel()
	if err := r.key.Update(writing, func(value []byte) ([]byte, error) { return drained(value), nil }); err != nil {
		return err
	}
	if !backoff.Sleep(ctx, r.drain) {
		return retry.Why(ctx)
	}
	return nil
}

// withdraw takes the instance out of the service permanently, without an orderly exit.
func (r *Registration[M]) withdraw() {
	r.stopChecks()
	r.key.Hide(true)
}

// drained returns the value of an instance with the state Draining.
func drained(value []byte) []byte {
	rec, _ := decodeRecord(value) // the key keeps only values that decode
	if rec.state() == Draining {
		return value // no write, even if an operator's edit is formatted differently
	}
	rec.setState(Draining)
	value, _ = json.Marshal(rec) // cannot fail: it was decoded from JSON
	return value
}

// Close marks the instance as draining, so that watchers do not report it as lost, and deletes its key. It is a request,
// and returns nil once the key is known to be gone. If it gives up first, it returns [client.ErrUncertain], and both steps
// continue in the background. Later calls wait for the same deletion. Closing the client takes both steps too. ctx may be
// the registration's own, or have ended.
//
// During a panic, a deferred Close withdraws the instance instead: watchers report it as lost, and send it no calls. It also
// stores a failure for the console.
func (r *Registration[M]) Close(ctx context.Context) error {
	failed := r.Context().Err() == nil && callback.Panicking()
	ctx, cancel := lifecycle.GivingUp(ctx, r.Context(), r.client) // for storing the failure too
	defer cancel()
	if failed {
		r.withdraw()
	}
	err := r.key.Remove(ctx)
	r.stopChecks()
	if failed && err == nil {
		lastfailure.Record(ctx, r.client, lastfailure.Service, r.service, callback.ErrPanicked)
	}
	return err
}
