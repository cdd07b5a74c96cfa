package cache

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
)

// ErrTaken: somebody else's key is where a Persistent wants to have its own.
var ErrTaken = errors.New("key belongs to another writer")

// Persistent is one key that is in the store for as long as this process lives and
// the Persistent is not closed: it is attached to a session, so it goes when the
// process does, and is put back when the session is replaced by another, or when
// somebody deletes it. It is safe for concurrent use.
//
// It never overwrites what others have written there. While a key of somebody else
// is in its place, it waits for the end of that one.
type Persistent[T any] struct {
	name    string
	codec   client.Codec[T]
	session *client.Session // nil for the client's own
	key     *ephemeral.Key
}

type persistentOption[T any] func(*Persistent[T])

func (o persistentOption[T]) applyPersistent(p *Persistent[T]) { o(p) }

// WithSession binds the key to a session instead of the client's own one, and the
// Persistent's life to it: it is not put into another.
func WithSession[T any](s *client.Session) PersistentOption[T] {
	return persistentOption[T](func(p *Persistent[T]) { p.session = s })
}

// NewPersistent puts a key into the store, in the background, and keeps it there.
// [Persistent.Wait] tells when it is. The caller must Close it.
//
// It returns an error when the value can not be encoded, or the key is empty.
func NewPersistent[T any](c *client.Client, key string, val T, opts ...PersistentOption[T]) (*Persistent[T], error) {
	p := &Persistent[T]{name: key, codec: client.JSON[T]()}
	for _, o := range opts {
		o.applyPersistent(p)
	}
	if key == "" {
		return nil, fmt.Errorf("persistent key: %w", client.ErrEmptyKey)
	}
	value, err := p.encode(val)
	if err != nil {
		return nil, err
	}
	p.key = ephemeral.Start(ephemeral.Config{
		Client: c, Session: p.session, Key: key, Conflict: ephemeral.WaitAlways, Removed: ErrClosed, Recipe: reporter, Name: key,
		Taken: func(kv client.KV) error { return fmt.Errorf("%w: it has lease %s", ErrTaken, kv.Lease) },
	}, value)
	return p, nil
}

func (p *Persistent[T]) encode(val T) ([]byte, error) {
	b, err := p.codec.Encode(val)
	if err != nil {
		return nil, fmt.Errorf("persistent key %q: encode: %w", p.name, err)
	}
	return b, nil
}

// PersistentState is what is known of a Persistent's key.
type PersistentState struct {
	// Rev is the revision at which the key was written last; zero while it is not
	// known to be in the store.
	Rev client.Revision
	// Err is what keeps the key from being there, or from having the value that was
	// set last: [ErrTaken], the error of a request that is tried again, the end of a
	// session, [ErrClosed].
	Err error
}

// States yields what is known now and after each change, and ends after Close, with
// the session of WithSession, or when ctx is done. A slow loop sees the latest state
// only.
func (p *Persistent[T]) States(ctx context.Context) iter.Seq[PersistentState] {
	return func(yield func(PersistentState) bool) {
		var last *PersistentState
		for {
			s := p.key.Status()
			state := PersistentState{Rev: s.Rev, Err: withClosed(s.Err)}
			if (last == nil || s.Ended || state.Rev != last.Rev || !errors.Is(state.Err, last.Err)) && !yield(state) || s.Ended {
				return
			}
			last = &state
			select {
			case <-s.Changed:
			case <-p.key.Context().Done():
			case <-ctx.Done():
				return
			}
		}
	}
}

// Rev returns the revision at which the key was written last, or zero while it is
// not known to be in the store. It is a local call, and no proof: use a lock for
// what must not be believed wrongly.
func (p *Persistent[T]) Rev() client.Revision { return p.key.Status().Rev }

// Set changes what the key's value shall be, for this session and all that follow,
// and waits until it is. ctx bounds the waiting only: the background goes on.
//
// Errors: those of [Persistent.Wait], and of the codec.
func (p *Persistent[T]) Set(ctx context.Context, val T) error {
	value, err := p.encode(val)
	if err != nil {
		return err
	}
	p.key.Set(func([]byte) []byte { return value })
	return p.Wait(ctx)
}

// Wait waits until the key is in the store, with the value that was set last. ctx
// bounds the waiting only.
//
// Errors: those of ctx, together with what is in the way, such as [ErrTaken];
// [ErrClosed], also when it is the client that was closed; the end of the session that
// WithSession has given; and at once, while the background keeps trying, a permanent
// error of the write, such as [client.ErrPermissionDenied] or [client.ErrTooLarge].
func (p *Persistent[T]) Wait(ctx context.Context) error {
	if err := p.key.Wait(ctx); err != nil {
		return fmt.Errorf("persistent key %q: %w", p.name, withClosed(err))
	}
	return nil
}

// Close deletes the key, if it is ours, and ends the Persistent. When ctx is done
// first, its error is returned and the background goes on, for as long as the
// session lives. Further calls wait for the same.
//
// If a write was left without an answer shortly before, Close watches, in the
// background, for a key that comes late, for half a minute.
func (p *Persistent[T]) Close(ctx context.Context) error {
	if err := p.key.Remove(ctx); ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return err
	}
	return nil // if the session has ended, the key expires with its lease
}
