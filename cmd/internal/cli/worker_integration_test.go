//go:build integration

package cli

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

func eachConsumer(t *testing.T, test func(*testing.T, consumer)) {
	t.Parallel()
	for name, newConsumer := range consumers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newConsumer(newShell(t)))
		})
	}
}

func TestWorkerKeepsTheCauseOfAFailure(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		s := serveHTTP(t, memnet.Listen(t), func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); string(body) == "hang" {
				<-r.Context().Done()
			}
			http.Error(w, "no database", http.StatusServiceUnavailable)
		})
		c.send("a", "fail")
		_, stop := c.begin(append(c.work, "--url="+s.URL, "--attempts=1")...)
		c.awaitDead("HTTP 503 Service Unavailable: no database")
		stop()

		c.send("b", "hang")
		timeout := map[string]string{"queue": "--job-timeout=100ms", "topic": "--handler-timeout=100ms"}[c.work[0]]
		_, stop = c.begin(append(c.work, "--url="+s.URL, "--attempts=1", timeout)...)
		c.awaitDead("timed out after 100ms")
		stop()

		c.send("c", "command")
		c.start("--attempts=1", "--", "/bin/sh", "-c", `printf 'first%02000d\nno such table\n' 0 >&2; exit 3`)
		letters := c.awaitDead(`0\nno such table"`)
		require.Contains(t, letters, "exit code 3: 000")
		require.NotContains(t, letters, "first")
	})
}

// awaitRefusal waits until nothing listens: a child that another test has just forked can still have the socket.
func awaitRefusal(t *testing.T, network, addr string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); <-time.After(time.Millisecond) {
		conn, err := net.Dial(network, addr)
		if err != nil {
			return
		}
		_ = conn.Close()
	}
	t.Fatalf("%s still accepts connections", addr)
}

func TestWorkerSaysWhatItCreates(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "topic", "pub", "t", "a", "--unlimited")
	for line, want := range map[string]string{
		"queue work mial -- cat": `created queue "mial"`, "topic work t g -- cat": `creating group "g"`, "topic sub t --group=h": `creating group "h"`,
	} {
		lines, stop := sh.begin(strings.Fields(line)...)
		readUntil(t, lines, want)
		stop()
	}
}
