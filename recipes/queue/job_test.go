package queue_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestHandlerWithoutAServer(t *testing.T) {
	ship := func(_ context.Context, j *queue.Job[string]) error {
		j.Tx().Put("shipped/"+j.Value, nil)
		j.Tx().Delete("open/" + j.Value)
		open, err := j.Tx().List("open/", client.Prefix())
		if err != nil {
			return err
		}
		return j.SetResult(len(open))
	}
	j := queue.NewJob("a")
	j.Tx().Put("open/a", nil)
	j.Tx().Put("open/b", nil)
	require.NoError(t, ship(t.Context(), j))
	require.JSONEq(t, "1", string(j.Result()))
	_, err := j.Tx().Get("shipped/a")
	require.NoError(t, err)
	_, err = j.Tx().Get("shipped/b")
	require.ErrorIs(t, err, client.ErrNotFound)

	require.NoError(t, ship(t.Context(), &queue.Job[string]{Value: "a"}))
	require.NoError(t, ship(t.Context(), &queue.Job[string]{Value: "a", RawJob: &queue.RawJob{}}))

	err = j.SetResult(strings.Repeat("x", 1<<20))
	require.ErrorIs(t, err, queue.ErrTooLarge)
	require.ErrorContains(t, err, "1048578 bytes; the limit is 1048576")
}
