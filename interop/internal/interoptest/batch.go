package interoptest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// RunBatch checks a worker that knows nothing of batches. It starts a batch of three jobs in the named queue, and calls
// work, which must make a dead letter of the JSON string "bad" and complete the others. It returns the recorded error.
func RunBatch(ctx context.Context, t testing.TB, endpoints []string, name string, work func()) string {
	t.Helper()
	const id = " 2027/été 100% \"a\"=$b\r\n\x00\x1b\u202e" // no HTTP header or environment variable can hold it
	c, err := client.New(client.Config{Endpoints: endpoints})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	q, err := queue.Open[string](ctx, c, name)
	require.NoError(t, err)
	set, err := batch.Open[string](ctx, c, name)
	require.NoError(t, err)
	items := []batch.Item[string]{{Key: "1", Value: "good"}, {Key: "2", Value: "bad"}, {Key: "3", Value: "good"}}
	require.NoError(t, set.Start(ctx, id, "", func(b *batch.Batch) error { return batch.AddAll(ctx, b, q, items...) }))

	work()

	status, err := set.Wait(ctx, id)
	require.ErrorIs(t, err, batch.ErrFailed)
	require.Equal(t, 2, status.Succeeded)
	var failures []batch.Failure
	for failure, err := range set.Failures(ctx, id) {
		require.NoError(t, err)
		failures = append(failures, failure)
	}
	require.Len(t, failures, 1)
	require.Equal(t, "2", failures[0].Key)
	require.Equal(t, batch.Dead, failures[0].Reason)
	letter, err := q.Get(ctx, failures[0].Job)
	require.NoError(t, err)
	require.Equal(t, queue.Dead, letter.State)
	return failures[0].Error
}
