package conformance

import (
	"context"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// Task is a blocking call that runs on its own goroutine.
type Task[T any] struct {
	env      *Env
	returned context.Context // canceled when result and err are set
	result   T
	err      error
}

// Start calls f on a new goroutine. f must return when the case's context ends.
func Start[T any](e *Env, f func() (T, error)) *Task[T] {
	returned, cancel := context.WithCancel(context.Background())
	t := &Task[T]{env: e, returned: returned}
	go func() {
		defer cancel()
		t.result, t.err = f()
	}()
	return t
}

// Go is Start for a function that returns only an error.
func (e *Env) Go(ctx context.Context, f func(context.Context) error) *Task[struct{}] {
	return Start(e, func() (struct{}, error) { return struct{}{}, f(ctx) })
}

// Done returns a channel that is closed when the call has returned.
func (t *Task[T]) Done() <-chan struct{} { return t.returned.Done() }

// Wait returns the results of the call.
func (t *Task[T]) Wait() (T, error) {
	t.env.T.Helper()
	select {
	case <-t.Done():
	case <-t.env.Ctx.Done():
		t.env.Fatalf("the call did not return")
	}
	return t.result, t.err
}

// MustSucceed waits for the call and returns its result. An error fails the case.
func (t *Task[T]) MustSucceed() T {
	t.env.T.Helper()
	result, err := t.Wait()
	require.NoError(t.env.T, err)
	return result
}

// MustFail waits for the call and returns its error. Success fails the case.
func (t *Task[T]) MustFail() error {
	t.env.T.Helper()
	_, err := t.Wait()
	require.Error(t.env.T, err)
	return err
}

// MustBePending fails the case if the call has returned. In virtual time it first lets the call run until it blocks:
// its goroutine may not even have started.
func (t *Task[T]) MustBePending() {
	t.env.T.Helper()
	if bubble.Contains(t.env.T) {
		synctest.Wait()
	}
	if t.returned.Err() != nil {
		t.env.T.Fatalf("the call returned: %v, %v", t.result, t.err)
	}
}

// Cancel checks that the call is pending, calls cancel, and expects context.Canceled.
func (t *Task[T]) Cancel(cancel context.CancelFunc) {
	t.env.T.Helper()
	t.MustBePending()
	cancel()
	require.ErrorIs(t.env.T, t.MustFail(), context.Canceled)
}
