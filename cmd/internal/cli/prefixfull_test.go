package cli

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestBarrierEnterSaysThatItWaitsForSpace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "quota", "set", "a/", "1")
		lines, stop := sh.begin("barrier", "enter", "start", "--count=2", "--namespace=a/", "--wait=10s", "--", "true")
		defer stop()
		require.True(t, lines.Scan())
		require.Contains(t, lines.Text(), "barrier waits for space")
	})
}

func TestBarrierEnterLogsTheSummaryOfItsWaitButNoRecovery(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "quota", "set", "a/", "1")
		lines, stop := sh.begin("barrier", "enter", "start", "--count=2", "--namespace=a/", "--", "true")
		time.Sleep(10 * time.Second)
		sh.must("", "quota", "remove", "a/")
		time.Sleep(3 * time.Minute)
		stop()
		require.Equal(t, []string{"barrier waits for space", "barrier waits for space"}, loggedMessages(lines))
	})
}

func TestQueueWorkStopsWaitingForSpaceAfterItsDrain(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		cluster := servertest.One(t)
		sh := &shell{t, cluster.Endpoints()[0]}
		sh.must("", "quota", "set", "a/", "1MiB")
		// A stopping worker can release its shards in the write that stores the dead letter. With one shard and a long error,
		// that write still needs space.
		sh.must("", "queue", "create", "mail", "--shards=1", "--namespace=a/")
		sh.must("", "queue", "push", "mail", "job", "--namespace=a/")
		running, started := context.WithCancel(t.Context())
		full := make(chan struct{})
		l := memnet.Listen(t)
		handler := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			started()
			<-full
			http.Error(w, strings.Repeat("x", 500), http.StatusUnprocessableEntity) // makes a dead letter
		})}
		go func() { _ = handler.Serve(l) }() // it ends with Close
		defer handler.Close()
		_, stop := sh.begin("queue", "work", "mail", "--namespace=a/", "--drain=5s", "--url=http://"+l.Addr().String())
		<-running.Done()

		c := cluster.Client()
		session, err := c.Session(t.Context())
		require.NoError(t, err)
		for i := 0; err == nil && i < 100; i++ {
			_, err = c.Put(client.WithReserve(t.Context()), fmt.Sprint("a/", i), make([]byte, 256<<10), client.WithLease(session.ID()))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)
		close(full)

		defer time.AfterFunc(time.Minute, func() { sh.run("", "quota", "remove", "a/") }).Stop() // ends a worker that still waits
		began := time.Now()
		stop()
		require.InDelta(t, 15, time.Since(began).Seconds(), 2, "the drain and one TTL")
		require.Equal(t, 1, strings.Count(sh.must("", "queue", "list", "mail", "--namespace=a/"), "\n"))
	})
}
