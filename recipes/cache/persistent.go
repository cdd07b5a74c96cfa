package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// ErrTaken means that another writer holds the key of a Persistent.
var ErrTaken = errors.New("key belongs to another writer")

// Persistent keeps one key in the store until it is closed or the process dies. The key is attached to a session, and
// is written again if the session is replaced or the key is deleted. It is safe for concurrent use.
//
// It never overwrites another writer's key, and waits until that key is gone. Another Persistent of the same client or
// session is another writer too. Any other key with its session's lease, such as that of a lock or a registration of the
// same client, counts as its own and is overwritten.
type Persistent[T any] struct {
	client  *client.Client
	name    string
	codec   client.Codec[T]
	session *client.Session // nil for the client's own
	key     *ephemeral.Key
}

type persistentOption[T any] func(*Persistent[T])

func (o persistentOption[T]) applyPersistent(p *Persistent[T]) { o(p) }

// WithSession attaches the key to s instead of the client's default session. The Persistent ends when s does.
func WithSession[T any](s *client.Session) PersistentOption[T] {
	return persistentOption[T](func(p *Persistent[T]) { p.session = s })
}

// NewPersistent writes a key in the background and keeps it in the store. [Persistent.Wait] waits for the write. The
// caller must Close it.
//
// It returns an error if the key is empty or the value cannot be encoded.
func NewPersistent[T any](c *client.Client, key string, val T, opts ...PersistentOption[T]) (*Persistent[T], error) {
	p := &Persistent[T]{client: c, name: key, codec: client.JSON[T]()}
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
	return bytes.Clone(b), nil // it may be the caller's buffer, and is written again in later sessions
}

// Rev returns the revision at which the key was last written, or zero if it is not known to be in the store. It is
// local and can be stale; use a lock where that matters.
func (p *Persistent[T]) Rev() client.Revision { return p.key.Rev() }

// Set changes the key's value, for this and later sessions, and waits until it is stored. If ctx ends first, or the
// cluster rejects the write, the Persistent keeps trying in the background, and the error is also
// [client.ErrUncertain]. Calling Set again is safe. It is a wait.
//
// Errors are those of the codec and of [Persistent.Wait].
func (p *Persistent[T]) Set(ctx context.Context, val T) error {
	value, err := p.encode(val)
	if err != nil {
		return err
	}
	p.key.Set(func([]byte) []byte { return value })
	if err = p.Wait(ctx); err != nil && p.key.Context().Err() == nil {
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return err
}

// Wait waits until the key is in the store with its latest value. It is a wait.
//
// If ctx ends first, it returns ctx's error with the obstacle, such as [ErrTaken]. It returns [ErrClosed] if the
// Persistent or its client was closed, and the session's error if a session given by WithSession ends. A permanent
// write error, such as [client.ErrPermissionDenied] or [client.ErrTooLarge], is returned at once, while the background
// keeps retrying.
func (p *Persistent[T]) Wait(ctx context.Context) error {
	if err := p.key.Wait(ctx); err != nil {
		return fmt.Errorf("persistent key %q: %w", p.name, withClosed(err))
	}
	return nil
}

// Close stops the Persistent and deletes the key if it owns it. It is a request. If it gives up first, it returns the
// context's error and [client.ErrUncertain], and the deletion continues in the background. Later calls wait for the same
// deletion.
//
// If a recent write got no response, a key that appears within 30 s is also deleted.
func (p *Persistent[T]) Close(ctx context.Context) error {
	ctx, stop := lifecycle.GivingUp(ctx, p.key.Context(), p.client)
	defer stop()
	ctx, cancel := retry.Bounded(ctx, p.client)
	defer cancel()
	if err := p.key.Remove(ctx); ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return err
	}
	return nil // if the session has ended, the key expires with its lease
}
