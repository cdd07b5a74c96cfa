package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/httpguard"
)

// wantsEvents reports whether a request is for the updates of an open page.
func wantsEvents(r *http.Request) bool { return r.Header.Get("Accept") == "text/event-stream" }

// serveEvents sends a page now and whenever it has changed, until shutdown ends.
func (c *Console) serveEvents(shutdown context.Context, w http.ResponseWriter, r *http.Request, name string) {
	ctx, cancel := ctxjoin.WithCancel(r.Context(), c.ctx)
	defer cancel()
	ctx, cancel = ctxjoin.WithCancel(ctx, shutdown)
	defer cancel()
	keep := c.countStream(r, 1) <= streamsMax
	defer c.countStream(r, -1)

	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no")
	stream := eventStream{w: w}
	for ; ctx.Err() == nil; backoff.Sleep(ctx, refreshEvery) {
		stop := c.reportOutage(ctx, &stream)
		v := c.view(r.WithContext(ctx), name)
		stop()
		if ctx.Err() != nil || stream.send(v) != nil || !keep || v.Login {
			return
		}
	}
}

// reportOutage sends the banner if the cluster becomes unreachable before stop is called. A
// rendering that began just before an outage waits for its end, and cannot report it.
func (c *Console) reportOutage(ctx context.Context, stream *eventStream) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for backoff.Sleep(ctx, checkEvery) {
			if err := c.visitors.check(ctx); errors.Is(err, errUnreachable) && ctx.Err() == nil {
				_ = stream.send(problemView(err)) // the next send fails too
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// eventStream writes views as server-sent events. One goroutine uses it at a time.
type eventStream struct {
	w    http.ResponseWriter
	last view
}

func (s *eventStream) send(v view) error {
	event := ":\n\n" // a comment, so that a dead connection is noticed
	if v != s.last {
		shown := v
		shown.Trouble = visible(v.Trouble)
		data, err := json.Marshal(shown)
		if err != nil {
			return err
		}
		event, s.last = fmt.Sprintf("retry: %d\ndata: %s\n\n", refreshEvery.Milliseconds(), data), v
	}
	control := http.NewResponseController(s.w)
	_ = control.SetWriteDeadline(time.Now().Add(pageTimeout)) // not every ResponseWriter has one
	if _, err := io.WriteString(s.w, event); err != nil {
		return err
	}
	return control.Flush()
}

func (c *Console) countStream(r *http.Request, delta int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	host := httpguard.Host(r.RemoteAddr)
	n := c.streams[host] + delta
	if c.streams[host] = n; n == 0 {
		delete(c.streams, host)
	}
	return n
}
