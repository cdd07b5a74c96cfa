package lock

import (
	"fmt"
	"sync"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

const (
	// ownerBytesMax bounds what WithOwner puts into each key, and who and why a
	// Request says; the rest is cut off.
	ownerBytesMax = 256
	// infoBytesMax bounds what WithInfo puts into each key; the rest is cut off.
	infoBytesMax = 4096
)

// Option is an option of New, NewRW, NewSemaphore, AcquireAll and TryAcquireAll.
type Option func(*options)

type options struct {
	session   *client.Session // nil for the client's own
	owner     string
	named     bool   // owner was given
	digest    string // of an owner that was truncated
	info      string
	reentrant bool
	delay     time.Duration
	barging   bool
}

// WithSession uses s instead of the client's default session. It must belong to the same cluster.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithOwner sets the owner that other processes see, and lets a new process with that owner skip the [WithDelay] of its
// predecessor, even one that is only paused or cut off. So processes that can run at the same time must not share an
// owner. Other processes see its first 256 bytes. Default: the host name and process id, which skip no delay.
func WithOwner(owner string) Option {
	return func(o *options) { o.owner, o.named = owner, owner != "" }
}

// WithInfo adds a description for other processes to see, truncated to 4 KiB. See [Contender.Info].
func WithInfo(info string) Option { return func(o *options) { o.info = info } }

// WithReentrant lets a holder acquire the lock again. If the context given to Acquire, TryAcquire or Do derives from a
// live [Held.Context] or Do context of the same lock, the call returns another handle to that acquisition at once. The
// lock is released when all its handles are. The holder of a set can acquire any of its locks, or a subset, in this way,
// and the whole set stays held until the last handle is released.
//
// Both calls need the option and the same session, and the inner one must not add locks to those that the outer one
// holds. Otherwise an inner Acquire with the option returns [ErrWouldDeadlock] instead of waiting for its own caller.
//
// Passing such a context to another goroutine shares the lock with it. See [NewRW] for read-write locks. A semaphore
// refuses the option with [ErrOption].
func WithReentrant() Option { return func(o *options) { o.reentrant = true } }

// WithDelay keeps the lock unavailable for a while after a holder ends without releasing it, because its process died,
// its session was lost or its key was deleted. Use it for resources that cannot check a token: it gives a stale holder
// time to notice and stop. The delay lasts at least d after the holder's key is gone, and at most d plus two session
// TTLs, rounded up to seconds.
//
// All contenders must use the option; those without it, and etcd's clients, do not wait. Another process with the
// holder's [WithOwner] counts as its restart, and skips the delay once the old lease has expired. The holder's own
// process never does. The option costs three more requests for each acquisition, and one every third of a TTL. A d of
// zero or less means no delay. A read-write lock and a semaphore refuse a delay with [ErrOption].
func WithDelay(d time.Duration) Option { return func(o *options) { o.delay = forever.Cap(max(d, 0)) } }

func newOptions(opts []Option) options {
	var o options
	for _, opt := range opts {
		opt(&o)
	}
	if !o.named {
		o.owner = defaultOwner()
	}
	o.digest = layout.IdentityDigest(o.owner, ownerBytesMax)
	o.owner, o.info = layout.TruncateText(o.owner, ownerBytesMax), layout.TruncateText(o.info, infoBytesMax)
	return o
}

// check returns an error for an option that the recipe does not support.
func (o options) check(recipe *report.Recipe) error {
	var reason string
	switch {
	case o.barging && recipe == lockRecipe:
		reason = "WithBarging for New or a set of locks; remove it, or use NewSemaphore with a limit of 1"
	case o.barging && recipe == rwRecipe:
		reason = "WithBarging for NewRW; remove it, because only a semaphore lets callers overtake"
	case o.delay > 0 && recipe == rwRecipe:
		reason = "WithDelay for NewRW; use New, or fence the writes"
	case o.delay > 0 && recipe == semaphoreRecipe:
		reason = "WithDelay for NewSemaphore; use New, or write through Permit.Txn"
	case o.reentrant && recipe == semaphoreRecipe:
		reason = "WithReentrant for NewSemaphore; remove it, and acquire all permits in one call"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", ErrOption, reason)
}

// defaultOwner is formatted once: many programs make a Lock for each acquisition.
var defaultOwner = sync.OnceValue(func() string { return caller.Self().String() })

// ProcessID returns the UUID that marks this process's contenders unless [WithOwner] is given; see [Contender.OwnerID].
// It distinguishes processes with the same host name and process id, such as a container and its restart.
func ProcessID() string { return processID() }

var processID = sync.OnceValue(func() string { return uuid.New().String() })
