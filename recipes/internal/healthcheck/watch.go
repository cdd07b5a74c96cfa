package healthcheck

import (
	"context"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// MarkerWatch follows the markers of a service, for a reader that is using lost instances. The zero value is stopped.
// It is not safe for concurrent use.
type MarkerWatch struct {
	// C receives the markers that exist, and then those that are written. It is nil while the watch is stopped.
	C <-chan lastfailure.Markers

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// Start starts the watch, unless it is running. A reader without permission for the markers receives none.
func (w *MarkerWatch) Start(ctx context.Context, src follow.Source, service string) {
	if w.C != nil {
		return
	}
	markers := make(chan lastfailure.Markers)
	w.C = markers
	ctx, w.cancel = context.WithCancel(ctx)
	w.running.Go(func() {
		conf := follow.Config{Key: lastfailure.MarkerPrefix(service), Range: client.Prefix()}
		for u, err := range follow.Held(ctx, src, conf, nil) {
			if err != nil {
				return
			}
			select {
			case markers <- lastfailure.MarkersOf(service, u.Written()):
			case <-ctx.Done():
			}
		}
	})
}

// Stop ends the watch, if it is running, and waits for its goroutine.
func (w *MarkerWatch) Stop() {
	if w.C != nil {
		w.cancel()
		w.running.Wait()
		w.C = nil
	}
}
