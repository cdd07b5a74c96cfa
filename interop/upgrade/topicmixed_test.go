package upgrade_test

import (
	"context"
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
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// A consumer of the last release takes over a message that has failed in this tree. Its key goes on when the message is buried
// while it runs.
func TestBuryBesideAConsumerOfTheLastRelease(t *testing.T) {
	t.Parallel()
	withLastRelease(t, func(t *testing.T, _ release.Release, released, current program) {
		ctx := interoptest.Context(t)
		cluster := current.start(t, harness.Config{Members: 1})
		c, err := client.New(client.Config{Endpoints: cluster.Endpoints()})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close()) })
		topic, err := pubsub.Open[int](ctx, c, "orders", pubsub.Unlimited())
		require.NoError(t, err)
		bad, err := topic.Publish(ctx, 1, pubsub.Key("k"))
		require.NoError(t, err)
		_, err = topic.Publish(ctx, 2, pubsub.Key("k"))
		require.NoError(t, err)
		failing, stop := context.WithCancel(ctx)
		require.ErrorIs(t, topic.Group("g").Run(failing, func(context.Context, *pubsub.Msg[int]) error {
			stop()
			return assert.AnError
		}), context.Canceled)

		calls := make(chan string, 10)
		handler := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // after that, the context ends with the connection
			calls <- string(body) + " in attempt " + r.Header.Get("Ce-Attempt")
			if string(body) == "1" {
				<-r.Context().Done()
			}
		}))
		defer handler.Close()
		consumer := exec.CommandContext(ctx, string(released), "topic", "work", "orders", "g", "--url="+handler.URL)
		consumer.Env = append(os.Environ(), "LATCHKEY_ENDPOINTS="+strings.Join(cluster.Endpoints(), ","))
		require.NoError(t, consumer.Start())
		defer func() {
			assert.NoError(t, consumer.Process.Kill())
			_ = consumer.Wait() // it was killed
		}()
		expect := func(want string) {
			select {
			case got := <-calls:
				require.Equal(t, want, got)
			case <-ctx.Done():
				t.Fatalf("no call %q", want)
			}
		}

		expect("1 in attempt 2")
		require.NoError(t, topic.Group("g").Bury(ctx, bad))
		expect("2 in attempt 1")
		require.Contains(t, released.run(t, cluster, "topic", "dead", "orders", "g"), "buried by an operator; last error: ")
	})
}
