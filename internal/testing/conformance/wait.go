package conformance

import (
	"context"
	"errors"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Receive waits for a value from ch, or for ch to be closed.
func Receive[T any](e *Env, ch <-chan T) (v T) {
	e.T.Helper()
	select {
	case v = <-ch:
	case <-e.Ctx.Done():
		e.Fatalf("timed out waiting for a channel")
	}
	return v
}

// Next returns the next element of a stream that was opened with iter.Pull2.
func Next[T any](e *Env, pull func() (T, error, bool)) T {
	e.T.Helper()
	v, err, ok := pull()
	require.NoError(e.T, err)
	require.True(e.T, ok, "the stream has ended")
	return v
}

// AwaitDone waits until ctx is done and returns the cause.
func (e *Env) AwaitDone(ctx context.Context) error {
	e.T.Helper()
	Receive(e, ctx.Done())
	return context.Cause(ctx)
}

// WatchUntil reads the keys under prefix, and again after each change, until ok accepts
// them. It never fails the case, so any goroutine may call it.
func (e *Env) WatchUntil(ctx context.Context, prefix string, ok func([]client.KV) bool, opts ...client.GetOption) ([]client.KV, error) {
	opts = append([]client.GetOption{client.Prefix()}, opts...)
	for {
		res, err := e.Client.Get(ctx, prefix, opts...)
		if err != nil {
			return nil, err
		}
		if ok(res.KVs) {
			return res.KVs, nil
		}
		for _, err := range e.Client.Watch(ctx, prefix, client.Prefix(), client.FromRevision(res.Revision+1)) {
			if err != nil && !errors.Is(err, client.ErrCompacted) {
				return nil, err
			}
			break
		}
	}
}

// Await waits until ok accepts the keys under prefix, and returns them. They are in the
// order of their creation.
func (e *Env) Await(prefix string, ok func([]client.KV) bool) []client.KV {
	e.T.Helper()
	kvs, err := e.WatchUntil(e.Ctx, prefix, ok, client.Ascending(client.ByCreateRevision))
	if err != nil {
		e.Fatalf("waiting for the keys under %q: %v", prefix, err)
	}
	return kvs
}

// AwaitKeys waits until there are exactly n keys under prefix, and returns them as Await does.
func (e *Env) AwaitKeys(prefix string, n int) []client.KV {
	e.T.Helper()
	return e.Await(prefix, func(kvs []client.KV) bool { return len(kvs) == n })
}

// AwaitPut waits for the first write of key after rev. Unlike Await, it cannot miss a key
// that is deleted and restored at once.
func (e *Env) AwaitPut(key string, rev client.Revision) client.KV {
	e.T.Helper()
	for ev, err := range e.Client.Watch(e.Ctx, key, client.FromRevision(rev+1), client.WithoutDeletes()) {
		require.NoError(e.T, err, "waiting for a write of %q", key)
		return ev.KV
	}
	return client.KV{}
}
