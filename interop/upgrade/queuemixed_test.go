package upgrade_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// A worker of the last release takes over a group's job that has failed in this tree. The group goes on when that job is
// buried while it runs, and when the next one is buried after a failure.
func TestBuryBesideAWorkerOfTheLastRelease(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, current program) {
		ctx := interoptest.Context(t)
		cluster := current.start(t, harness.Config{Members: 1})
		c, err := client.New(client.Config{Endpoints: cluster.Endpoints()})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close()) })
		q, err := queue.Open[int](ctx, c, "mail")
		require.NoError(t, err)
		item := queue.Item[int]{Opts: []queue.EnqueueOption{queue.Group("g")}}
		ids, err := q.EnqueueBatch(ctx, item, item, item)
		require.NoError(t, err)
		failing, stop := context.WithCancel(ctx)
		require.NoError(t, q.Run(failing, func(context.Context, *queue.Job[int]) error {
			stop()
			return errors.New("database is down")
		}))

		calls := make(chan string, 10)
		handler := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			id := r.Header.Get("Ce-Id")
			_, _ = io.Copy(io.Discard, r.Body) // after that, the context ends with the connection
			calls <- id + " " + r.Header.Get("Ce-Attempt")
			switch queue.ID(id) {
			case ids[0]:
				<-r.Context().Done()
			case ids[1]:
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		defer handler.Close()
		worker := exec.CommandContext(ctx, string(released), "queue", "work", "mail", "--url="+handler.URL)
		worker.Env = append(os.Environ(), "LATCHKEY_ENDPOINTS="+strings.Join(cluster.Endpoints(), ","))
		require.NoError(t, worker.Start())
		defer func() {
			assert.NoError(t, worker.Process.Kill())
			_ = worker.Wait() // it was killed
		}()
		await := func(call string) {
			for got := ""; got != call; {
				select {
				case got = <-calls:
				case <-ctx.Done():
					t.Fatalf("no call %q", call)
				}
			}
		}

		await(string(ids[0]) + " 2")
		require.NoError(t, q.Bury(ctx, ids[0]))
		await(string(ids[1]) + " 1")
		require.NoError(t, q.Bury(ctx, ids[1]))
		await(string(ids[2]) + " 1")
		require.Contains(t, released.run(t, cluster, "queue", "dead", "mail", "--output=json"), "buried by an operator")
	})
}
