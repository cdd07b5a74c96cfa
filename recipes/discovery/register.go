package discovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// defaultDrainTimeout is how long Drain waits for those who watch.
	defaultDrainTimeout = 5 * time.Second
	// goodbyeTimeout bounds how long Close tries to say goodbye.
	goodbyeTimeout = time.Second
)

// RegisterOption is an option of Register.
type RegisterOption func(*registerOptions)

type registerOptions struct {
	session  *client.Session
	health   Health
	drain    time.Duration
	conflict ephemeral.Conflict
}

// WithSession binds the registration to a session instead of the client's own
// one, and its next one after a loss. The registration ends with the session. It
// must belong to the same cluster.
func WithSession(s *client.Session) RegisterOption { return func(o *registerOptions) { o.session = s } }

// WithHealth makes the instance check itself: it is taken out of the service
// while it can not serve, and put back when it can.
func WithHealth(h Health) RegisterOption {
	return func(o *registerOptions) { o.health = h.withDefaults() }
}

// WithDrainTimeout sets how long Drain waits after it has told everybody. Default
// 5 s.
func WithDrainTimeout(d time.Duration) RegisterOption {
	return func(o *registerOptions) { o.drain = d }
}

// WithWait makes Register wait while another instance has the id: for programs
// that are restarted with the same id, and whose former registration may live on
// for as long as its lease.
func WithWait() RegisterOption {
	return func(o *registerOptions) { o.conflict = ephemeral.WaitAtStart }
}

// Registration is an instance that is registered, until Close. It is safe for
// concurrent use.
type Registration[M any] struct {
	service, id string
	by          string // the incarnation
	drain       time.Duration
	key         *ephemeral.Key

	checks    sync.WaitGroup // the goroutine of the health check
	endChecks context.CancelFunc

	draining    chan struct{} // closed when the record says so
	setDraining func()        // closes draining, once
}

// Register adds the instance to its service and keeps it there until Close. Without
// an ID it gets a random UUID. ctx bounds the registering only, which includes the wait
// for the first successful check of [WithHealth], and for the id with [WithWait].
//
// The registration comes back by itself after any outage, the loss of the session, and
// the deletion of its key.
//
// Errors: [ErrDuplicateID], [ErrName], those of ctx, the last failure of the health
// check when ctx ended meanwhile, and the cluster's refusal of the write. A Register
// that gives up leaves nothing behind.
func Register[M any](ctx context.Context, c *client.Client, in Instance[M], opts ...RegisterOption) (*Registration[M], error) {
	o := registerOptions{drain: defaultDrainTimeout}
	for _, opt := range opts {
		opt(&o)
	}
	if in.ID == "" {
		in.ID = uuid.NewString()
	}
	r := &Registration[M]{service: in.Service, id: in.ID, by: uuid.NewString(), drain: o.drain, draining: make(chan struct{})}
	r.setDraining = sync.OnceFunc(func() { close(r.draining) })
	if err := errors.Join(checkService(in.Service), checkID(in.ID)); err != nil {
		return nil, err
	}
	in.State = Up
	if in.Addr == "" {
		return nil, fmt.Errorf("register %s: Addr is empty: %w", r.Key(), client.ErrInvalid)
	}
	rec, err := recordOf(in, r.by)
	if err != nil {
		return nil, fmt.Errorf("register %s: %w", r.Key(), err)
	}
	value, err := json.Marshal(rec)
	if err != nil {
		return nil, fmt.Errorf("register %s: %w", r.Key(), err)
	}
	if o.health.Check != nil {
		if err := o.health.pass(ctx); err != nil {
			return nil, fmt.Errorf("register %s: %w: %w", r.Key(), retry.Why(ctx), err)
		}
	}
	r.key, err = ephemeral.Create(ctx, ephemeral.Config{
		Client: c, Session: o.session, Key: r.Key(), Conflict: o.conflict,
		Owns: r.owns, Taken: r.taken, Removed: ErrClosed, Changed: r.changed, Recipe: reporter, Name: in.Service,
	}, value)
	if err != nil {
		return nil, fmt.Errorf("register: %w", err)
	}
	checking, cancel := context.WithCancel(r.Context())
	r.endChecks = cancel
	if o.health.Check != nil {
		r.checks.Go(func() { o.health.run(checking, func(failure error) { r.setHealth(c, failure) }) })
	}
	return r, nil
}

// setHealth takes the instance out of the service after a failure, and puts it back
// after nil.
func (r *Registration[M]) setHealth(c *client.Client, failure error) {
	r.key.Hide(failure != nil)
	if failure != nil {
		c.Logger().Warn("health check failed; instance is deregistered", "key", r.Key(), "error", failure)
	} else {
		c.Logger().Info("health check passed; instance is registered again", "key", r.Key())
	}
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

// Registered says whether others could see the instance when we last looked: not
// while the session is lost, while it is not healthy, and after Close. It is a
// cheap, local call.
func (r *Registration[M]) Registered() bool { return r.key.Status().Rev != 0 }

// Context returns a context that lives as long as the registration. The loss of a
// session or of the key does not end it, as they are healed. Its cause is
// [ErrClosed] after Close, a [*DuplicateError] when another instance has the id
// now, and the error of a session that was given or of the client when that ended.
func (r *Registration[M]) Context() context.Context { return r.key.Context() }

// Draining returns a channel that is closed when the instance has been told to
// drain: by Drain, or by an operator with the function of that name.
func (r *Registration[M]) Draining() <-chan struct{} { return r.draining }

// Update changes what others see of the instance: f is given the present one, and
// what it makes of it is written. Its Service, ID and State stay as they are. f runs
// on the calling goroutine and may use the registration. It is called again if the
// instance changes meanwhile; its error is returned as it is.
//
// Update returns when the change is in the store. While the cluster is unreachable, it
// waits; if ctx ends first, the change may still be made: client.ErrUncertain. A failed
// Update never ends the registration.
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
		in.State = rec.state()
		*rec, err = recordOf(in, r.by)
		return err
	})
}

// Drain tells everybody that the instance wants no new requests, and returns when
// they have had the time of [WithDrainTimeout] to hear of it and to finish. Close
// is left to the caller. Drain returns early, with the error of ctx, when that
// ends.
func (r *Registration[M]) Drain(ctx context.Context) error {
	if err := r.sayGoodbye(ctx); err != nil {
		return err
	}
	if !backoff.Sleep(ctx, r.drain) {
		return retry.Why(ctx)
	}
	return nil
}

func (r *Registration[M]) sayGoodbye(ctx context.Context) error {
	return r.change(ctx, func(rec *record) error { rec.setState(Draining); return nil })
}

// Close takes the instance out of the service: it says goodbye, so that those who
// watch do not take it for lost, and deletes the key. It returns when the key is
// known to be gone; if ctx ends first, with client.ErrUncertain, and the deletion
// goes on in the background until the session ends. Further calls wait for the
// same.
func (r *Registration[M]) Close(ctx context.Context) error {
	r.endChecks()
	if r.Registered() {
		// Who is not told sees it lost, which it will be in a moment. The cluster may be
		// gone for good, and the key ends with its session, not with a change.
		bounded, cancel := context.WithTimeout(ctx, goodbyeTimeout)
		_ = r.sayGoodbye(bounded)
		cancel()
	}
	defer r.checks.Wait() // which does not wait for a check that hangs
	return r.key.Remove(ctx)
}
