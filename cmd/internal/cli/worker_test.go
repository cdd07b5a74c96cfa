package cli

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

// consumer is a queue or a group, so that each test covers both.
type consumer struct {
	*shell
	work, dead []string
	send       func(key, value string)
}

var consumers = map[string]func(*shell) consumer{
	"queue": func(sh *shell) consumer {
		return consumer{sh, []string{"queue", "work", "mail"}, []string{"queue", "dead", "mail"}, func(key, value string) {
			sh.must("", "queue", "push", "mail", value, "--group="+key)
		}}
	},
	"group": func(sh *shell) consumer {
		return consumer{sh, []string{"topic", "work", "mail", "g"}, []string{"topic", "dead", "mail", "g"}, func(key, value string) {
			sh.must("", "topic", "pub", "mail", value, "--message-key="+key, "--unlimited")
		}}
	},
}

func eachConsumerInBubble(t *testing.T, test func(*testing.T, consumer)) {
	t.Parallel()
	for name, newConsumer := range consumers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T) { test(t, newConsumer(newShell(t))) })
		})
	}
}

// serveHTTP serves until the test ends.
func serveHTTP(t *testing.T, l net.Listener, h http.HandlerFunc) *httptest.Server {
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func (c consumer) start(args ...string) *bufio.Scanner {
	lines, stop := c.begin(append(c.work, args...)...)
	c.t.Cleanup(func() { stop() })
	return lines
}

// awaitDead returns the dead letters as JSON once they contain text.
func (c consumer) awaitDead(text string) (letters string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for !strings.Contains(letters, text) {
		_, letters, _ = c.run("", append(c.dead, "--output=json")...)
		require.True(c.t, backoff.Sleep(ctx, pollPause), "no %q in %s", text, letters)
	}
	return letters
}

// readUntil returns the lines up to the first that contains text.
func readUntil(t *testing.T, lines *bufio.Scanner, text string) (read string) {
	t.Helper()
	for !strings.Contains(read, text) {
		require.True(t, lines.Scan(), "no %q in %s", text, read)
		read += lines.Text() + "\n"
	}
	return read
}

func TestWorkerActsOnTheResponse(t *testing.T) {
	eachConsumerInBubble(t, func(t *testing.T, c consumer) {
		done := make(chan string, 10)
		var postponed sync.Map
		s := serveHTTP(t, memnet.Listen(t), func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			attempt := r.Header.Get("Ce-Attempt")
			switch at, again := postponed.LoadOrStore(string(body), time.Now()); {
			case string(body) == "invalid":
				http.Error(w, "no recipient in attempt "+attempt, http.StatusUnprocessableEntity)
			case string(body) == "later" && !again:
				w.Header().Set("Retry-After", "1")
				w.WriteHeader(http.StatusTooManyRequests)
			case string(body) == "later" && time.Since(at.(time.Time)) < 900*time.Millisecond:
				done <- "too early"
			default:
				done <- string(body) + " " + attempt
			}
		})
		c.send("a", "later")
		c.send("a", "behind")
		c.send("b", "invalid")
		c.start("--url=" + s.URL)
		require.Equal(t, "later 1", <-done)
		require.Equal(t, "behind 1", <-done)
		c.awaitDead("HTTP 422 Unprocessable Entity: no recipient in attempt 1")
	})
}

func TestWorkerExitsAtItsMaximumDuringAPause(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		s := serveHTTP(t, memnet.Listen(t), func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		})
		sh := newShell(t)
		sh.must("", "queue", "push", "mail", "a")
		sh.must("", "queue", "work", "mail", "--max=1", "--url="+s.URL)
	})
}

func TestWorkerReportsAReplacedJobAsNoFailure(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		started := make(chan struct{}, 1)
		s := serveHTTP(t, memnet.Listen(t), func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.ReadAll(r.Body)
			started <- struct{}{}
			<-r.Context().Done()
		})
		sh := newShell(t)
		sh.must("", "queue", "push", "mail", "a", "--unique=k")
		lines, stop := sh.begin("queue", "work", "mail", "--url="+s.URL)
		defer stop()
		<-started
		sh.must("", "queue", "push", "mail", "b", "--unique=k", "--replace", "--delay=1h")
		require.NotContains(t, readUntil(t, lines, "was canceled, replaced or buried"), "failed")
	})
}

// switchedHandler is a handler at a fixed address that can be down.
type switchedHandler struct {
	t       *testing.T
	addr    string
	handled chan string
}

func (h *switchedHandler) up() (down func()) {
	l, err := memnet.ListenAt(h.addr)
	require.NoError(h.t, err)
	s := serveHTTP(h.t, l, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.handled <- string(body) + " " + r.Header.Get("Ce-Attempt")
	})
	return s.Close
}

func TestWorkerLeavesWhileItsHandlerIsDown(t *testing.T) {
	eachConsumerInBubble(t, func(t *testing.T, c consumer) {
		first := &switchedHandler{t, memnet.Addr(t), make(chan string, 10)}
		down := first.up()
		c.send("a", "0")
		lines := c.start("--url=http://ann:secret@"+first.addr+"/?secret", "--attempts=1")
		require.Equal(t, "0 1", <-first.handled)
		down()
		c.send("a", "1")
		c.send("a", "2")
		said := readUntil(t, lines, "handler is unreachable at "+first.addr)

		second := &switchedHandler{t, memnet.Addr(t), make(chan string, 10)}
		second.up()
		_, stop := c.begin(append(c.work, "--url=http://"+second.addr)...)
		require.Equal(t, "1 1", <-second.handled)
		require.Equal(t, "2 1", <-second.handled)
		stop()

		c.send("a", "3")
		first.up()
		require.Equal(t, "3 1", <-first.handled)
		said += readUntil(t, lines, "reachable again")
		require.Equal(t, 1, strings.Count(said, "unreachable"), said)
		require.NotContains(t, said, "secret")
		require.NotContains(t, said, "failed")
	})
}

func TestJobKeepsItsKeyWhileTheHandlerIsDown(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		handler := &switchedHandler{t, memnet.Addr(t), make(chan string, 10)}
		down := handler.up()
		sh := newShell(t)
		sh.must("", "queue", "push", "index", "first")
		lines, stop := sh.begin("queue", "work", "index", "--url=http://"+handler.addr)
		defer stop()
		require.Equal(t, "first 1", <-handler.handled)
		down()
		push := []string{"queue", "push", "index", "doc", "--unique=doc", "--until=start"}
		sh.must("", push...)
		readUntil(t, lines, "handler is unreachable")
		sh.must("", append(push, "--replace")...)
		require.Len(t, sh.jobs("queue", "list", "index"), 1)
	})
}

func TestWorkerRefusesWhatCannotTakeEffect(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, memnet.Addr(t)}
		for line, want := range map[string]string{
			"queue work q --url=http://ADDR -- cat":       "either --url or a command",
			"topic work t --url=http://ADDR":              "a topic and a group",
			"queue work q --url=http://ADDR --snooze=1s":  "--snooze applies to a command",
			"topic work t g --url=http://ADDR --grace=1s": "--grace applies to a command",
			"queue work q --url=ADDR":                     "--url must have the form http://",
			"queue work q --url=":                         "--url must have the form http://",
		} {
			require.Contains(t, sh.fails(cmdutil.ExitUsage, strings.Fields(strings.ReplaceAll(line, "ADDR", sh.endpoints))...), want)
		}
	})
}
