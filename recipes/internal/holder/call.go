// Package holder runs the function of a lock, a leadership, a share or a barrier, and decides what its result means.
//
//	acquire ─► Call: function ─► Judge ─► release ─┬─► Run ends
//	   ▲                                           │
//	   └──────────────── Pace.Wait ◄───────────────┘
//
// Do uses only [Call]. Election.Run and Partitioner.Run repeat it, by the rule of [Judge].
//
// Invariants:
//
//  1. Client.Close does not revoke the lease between the start of the function and the end of its release, except after
//     its time limits. After a loss by the local deadline, the lease is kept for the function likewise.
//  2. A function does not start once its session has ended.
//  3. The release follows the function, also after a panic or runtime.Goexit.
package holder

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// Hold is what a function runs under.
type Hold struct {
	Session *client.Session
	// Kind and Name are the attribute that names the hold in the log, such as lock=accounts/7.
	Kind, Name string
	// Release gives the hold up.
	Release func()
}

// Call calls fn on the caller's goroutine, and then h.Release. It logs if fn is still running one TTL after ctx has ended.
// If the session has ended, it only releases, and returns the session's error.
func Call(ctx context.Context, h Hold, fn func()) error {
	leave, err := h.Session.Enter()
	if err != nil {
		h.Release()
		return err
	}
	returned := make(chan struct{})
	stopWatching := context.AfterFunc(ctx, func() { h.watch(ctx, returned) })
	defer func() {
		stopWatching()
		close(returned)
		done := h.Session.Client().Cleanup() // before leave, so that Close does not pass between the two
		defer done()
		leave()
		h.Release()
	}()
	fn()
	return nil
}

// watch logs unless the function returns within a TTL.
func (h Hold) watch(ctx context.Context, returned <-chan struct{}) {
	ttl := h.Session.TTL()
	select {
	case <-returned:
	case <-time.After(ttl):
		log := report.Logger(h.Session.Client(), nil).With(h.Kind, h.Name)
		log.Error("function is still running one TTL after its context ended", "ttl", ttl, "cause", context.Cause(ctx))
	}
}
