package ephemeral

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// overtakenMax is how many times in a row the value may change while the function
// of an Update runs. A function that itself changes the value would repeat forever.
const overtakenMax = 100

// errStale ends an update whose base value was replaced before it was stored.
var errStale = errors.New("value has changed")

// errEditedMeanwhile ends an update that the adopted value may already contain, so it must not be applied to that value.
var errEditedMeanwhile = fmt.Errorf("%w: the response was lost, and another client has edited the value since", client.ErrUncertain)

// Conflict says what a Key does when another owner's key is in its place.
type Conflict uint8

// The ways to handle a conflict.
const (
	Fail        Conflict = iota // end with the error of Config.Taken
	WaitAtStart                 // wait until the key is free; once it was ours, fail
	WaitAlways                  // wait until the key is free
)

// Config describes a key.
type Config struct {
	Client *client.Client
	// Session, if set, is the session that the key lives and ends with. The default
	// is the client's own session, and the next one after a loss.
	Session *client.Session
	Key     string
	// Owns, if set, reports whether a value has this owner's unique mark. Edits by
	// others that keep the mark are adopted. Without Owns, a key is ours if it has the
	// lease of one of our sessions, and edits are overwritten. Only one such Key at a
	// time uses a session; for the others the key is taken.
	Owns     func(value []byte) bool
	Conflict Conflict
	// Exclusive is for a key that its owner relies on until the Key's context ends. If a session ends that context, the key
	// stays until Remove, at most for the stop time. Last needs it to take effect at Client.Close.
	Exclusive bool
	// Reserve lets the key be written on a full store. It is for a registration, not for a program's own data.
	Reserve bool
	// Taken returns the recipe's error for another owner's key.
	Taken func(client.KV) error
	// Removed is the recipe's error after Remove.
	Removed error
	// Changed, if set, is called with each value that an Update has stored or that was
	// adopted. It must not block or call the Key.
	Changed func(value []byte)
	// Last, if set, returns the value to store before Remove or Client.Close deletes the key, so that watchers see an
	// orderly exit. It is not used after a failed Create or Hide, and must not be user code.
	Last func(value []byte) []byte
	// MarkHidden, if set, adds a mark to a value or removes it. Hide stores the marked value before it deletes the key,
	// so that watchers can tell that from a loss. It must not be user code.
	MarkHidden func(value []byte, hidden bool) []byte
	// Recipe, if set, reports the key and its trouble to the client's hooks, under Name.
	Recipe *report.Recipe
	// Name is the service or group. A Key is not written before the client's abandoned removals of that name have ended.
	// Default: Key.
	Name string
}

// Key is a key that is kept in the store. It is safe for concurrent use.
type Key struct {
	cfg Config
	ctx context.Context // done when the key is no longer kept
	end context.CancelCauseFunc

	givenUp chan struct{} // closed when the owner has asked for the removal
	giveUp  func()        // closes givenUp, once

	scope     lifecycle.Scope
	removal   func() *lifecycle.Task // returns the one task that lasts until gone is closed
	gone      chan struct{}          // closed when the removal has an outcome
	removeErr error                  // readable once gone is closed

	mu        sync.Mutex // protects the fields below
	state     state
	changed   chan struct{}      // closed and replaced when state changes
	interrupt context.CancelFunc // tells the writer that the desired state has changed
}

// state is what callers share with the writer.
type state struct {
	value   []byte
	version int     // counts Start and Set; value is unsaved while saved < version
	failed  bool    // Create has returned an error
	hidden  bool    // the key must not exist for now
	update  *update // replaces value once it is stored

	session *client.Session // of the last attempt
	tried   int             // version of the last attempt
	saved   int             // version of the last attempt that succeeded
	rev     client.Revision // mod revision of our key; zero if there is none
	losses  int             // how often another client has deleted or replaced our key
	err     error           // of the last attempt
	refused bool            // err is a response of the cluster, not an outage or a conflict
}

// update is a change of the value that is dropped if the cluster refuses it.
type update struct {
	value     []byte
	uncertain bool  // an attempt to store it got no response; owned by the writer
	err       error // the outcome; readable once it is no longer state.update
}

// Start creates the key in the background and keeps it until Remove.
func Start(cfg Config, value []byte) *Key {
	if cfg.Changed == nil {
		cfg.Changed = func([]byte) {}
	}
	if cfg.MarkHidden == nil {
		cfg.MarkHidden = func(value []byte, _ bool) []byte { return value }
	}
	k := &Key{
		cfg: cfg, scope: lifecycle.For(cfg.Client, cmp.Or(cfg.Name, cfg.Key)), gone: make(chan struct{}), changed: make(chan struct{}),
		state: state{value: value, version: 1}, interrupt: func() {}, givenUp: make(chan struct{}),
	}
	k.giveUp = sync.OnceFunc(func() { close(k.givenUp) })
	k.ctx, k.end = context.WithCancelCause(context.Background())
	k.removal = sync.OnceValue(func() *lifecycle.Task { return k.scope.Start(func(context.Context) { <-k.gone }) })
	w := &writer{Key: k, patient: cfg.Conflict != Fail}
	err := cfg.Client.Go(func(life context.Context) {
		var observer sync.WaitGroup
		if cfg.Recipe != nil {
			observer.Go(k.observe)
		}
		w.run(life)
		observer.Wait() // not deferred: after a panic, the wait would never end
	})
	if err != nil {
		k.end(err)
		close(k.gone)
	}
	return k
}

// Create is Start, but waits until the key exists. When ctx ends or the cluster refuses the write, it removes the key as
// Remove does.
func Create(ctx context.Context, cfg Config, value []byte) (*Key, error) {
	if ctx.Err() != nil {
		return nil, retry.Why(ctx)
	}
	k := Start(cfg, value)
	wait := cfg.Client.BeginWait(ctx)
	s, err := k.await(ctx, func(s state) bool { return s.saved > 0 || s.refused })
	err = wait.End(err)
	if err == nil && s.saved == 0 {
		err = s.err
	}
	if err != nil {
		k.edit(func(s *state) { s.failed = true })
		_ = k.startRemoval().Wait(ctx) // the caller needs the first error
		return nil, err
	}
	return k, nil
}

// Context is done when the key is no longer kept. Its cause is Config.Removed, the
// error of Config.Taken, or that of the closed client or of Config.Session.
func (k *Key) Context() context.Context { return k.ctx }

// Value returns the value that is kept.
func (k *Key) Value() []byte {
	s, _ := k.snapshot()
	return s.value
}

// Rev returns the revision of the key's last write, or zero while the key is not known to exist. It is a local call.
func (k *Key) Rev() client.Revision {
	s, _ := k.snapshot()
	if k.ctx.Err() != nil {
		return 0
	}
	return s.liveRev()
}

func (s state) liveRev() client.Revision {
	if s.session == nil || s.session.Err() != nil {
		return 0
	}
	return s.rev
}

// Set replaces the value with what next makes of it, and does not wait. The writer
// keeps trying to store it, whatever the cluster responds. next runs under a lock, so
// it must not be user code.
func (k *Key) Set(next func(value []byte) []byte) {
	k.desire(func(s *state) {
		s.value = next(s.value)
		s.version++
		s.finish(errStale)
	})
}

// Hide takes the key out of the store, or puts it back, and does not wait.
func (k *Key) Hide(hidden bool) { k.desire(func(s *state) { s.hidden = hidden }) }

// Wait waits until the key exists with the value of the last Set. It returns a
// permanent error at once, while the writer keeps trying.
func (k *Key) Wait(ctx context.Context) error {
	start, _ := k.snapshot()
	stored := func(s state) bool { return s.saved >= start.version && s.liveRev() != 0 }
	wait := k.cfg.Client.BeginWait(ctx)
	s, err := k.await(ctx, func(s state) bool {
		return stored(s) || s.tried >= start.version && s.refused && !client.IsTransient(s.err)
	})
	err = wait.End(err)
	switch {
	case k.ctx.Err() != nil:
		return context.Cause(k.ctx)
	case err == nil && !stored(s):
		return s.err
	}
	return err
}

// Update replaces the value with what next makes of it, and returns when that is
// stored. next runs on the calling goroutine, and again if the value changes
// meanwhile; its error is returned unchanged. If the cluster refuses the write, the
// previous value is kept. If ctx ends first, the update may still be applied, and the
// error is also client.ErrUncertain. So it is if a response is lost and another client
// edits the value before the retry.
func (k *Key) Update(ctx context.Context, next func(value []byte) ([]byte, error)) error {
	return retry.Wait(ctx, k.cfg.Client, func() error { return k.propose(ctx, next) })
}

func (k *Key) propose(ctx context.Context, next func(value []byte) ([]byte, error)) error {
	for overtaken := 0; overtaken < overtakenMax; {
		base, err := k.await(ctx, func(s state) bool { return s.update == nil && ctx.Err() == nil && k.ctx.Err() == nil })
		if err != nil {
			return err
		}
		value, err := next(base.value)
		if err != nil {
			return err
		}
		u, proposed := &update{value: value}, false
		k.desire(func(s *state) {
			switch {
			case s.update != nil: // lost the race against a concurrent Update
				overtaken = 0
			case !bytes.Equal(s.value, base.value):
				overtaken++
			default:
				s.update, proposed = u, true
			}
		})
		if !proposed {
			continue
		}
		if _, err := k.await(ctx, func(s state) bool { return s.update != u }); err != nil {
			return fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		if !errors.Is(u.err, errStale) {
			return u.err
		}
	}
	return fmt.Errorf("update key %q: %w: the value changed during each of %d calls of the function", k.cfg.Key, client.ErrConflict, overtakenMax)
}

// Remove deletes the key and returns when it is known to be gone, or its session has ended. It is a request. If it gives up
// first, the error is also client.ErrUncertain, and the removal continues in the background. Further calls wait for the
// same removal. ctx may be the Key's own, or have ended; see [lifecycle.GivingUp].
func (k *Key) Remove(ctx context.Context) error {
	ctx, cancel := lifecycle.GivingUp(ctx, k.ctx, k.cfg.Client)
	defer cancel()
	err := k.startRemoval().Wait(ctx)
	if err == nil {
		return k.removeErr
	}
	if s, _ := k.snapshot(); s.err != nil && k.cfg.Client.Trouble() == nil {
		err = fmt.Errorf("%w: %w", err, s.err)
	}
	return fmt.Errorf("remove key %q: %w", k.cfg.Key, err)
}

// Discard is Remove, but does not wait.
func (k *Key) Discard() { k.startRemoval().Abandon() }

func (k *Key) startRemoval() *lifecycle.Task {
	removal := k.removal() // first, so that Client.Close waits for what the end of the Key starts
	k.end(k.cfg.Removed)
	k.giveUp()
	return removal
}

// finish ends the pending update, if there is one.
func (s *state) finish(err error) {
	if s.update != nil {
		s.update.err, s.update = err, nil
	}
}

// why returns why ctx is done, and what has kept its caller waiting, if that is known.
func (k *Key) why(ctx context.Context) error {
	s, _ := k.snapshot()
	if obstacle := cmp.Or(k.cfg.Client.Trouble(), s.err); obstacle != nil {
		return fmt.Errorf("%w: %w", retry.Why(ctx), obstacle)
	}
	return retry.Why(ctx)
}

func (k *Key) snapshot() (s state, changed <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state, k.changed
}

// edit changes the state and wakes the callers that wait for it.
func (k *Key) edit(f func(*state)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f(&k.state)
	close(k.changed)
	k.changed = make(chan struct{})
}

// desire changes the desired state and wakes the writer.
func (k *Key) desire(f func(*state)) {
	k.edit(func(s *state) {
		f(s)
		k.interrupt()
	})
}

// await waits until the state satisfies ok, ctx ends, or the key is no longer kept.
func (k *Key) await(ctx context.Context, ok func(state) bool) (state, error) {
	for {
		s, changed := k.snapshot()
		switch {
		case ok(s):
			return s, nil
		case k.ctx.Err() != nil:
			return s, context.Cause(k.ctx)
		case ctx.Err() != nil:
			return s, k.why(ctx)
		}
		select {
		case <-changed:
		case <-k.ctx.Done():
		case <-ctx.Done():
		}
	}
}
