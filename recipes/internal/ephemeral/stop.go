package ephemeral

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
)

// endsWith reports whether the end of s ends the Key, rather than moving it to the client's next session.
func (k *Key) endsWith(s *client.Session) bool { return k.cfg.Session != nil || lifecycle.Closing(s) }

// hold counts an exclusive Key as a holder of s, until its owner has stopped or it moves to another session. The returned
// channel is closed at that time.
func (k *Key) hold(s *client.Session) (stopped <-chan struct{}) {
	done := make(chan struct{})
	if !k.cfg.Exclusive {
		close(done)
		return done
	}
	release, err := s.Hold()
	if err != nil {
		close(done)
		return done
	}
	err = k.cfg.Client.Go(func(life context.Context) {
		defer close(done)
		finished := k.awaitOwner(life, s)
		// The session logs a holder that is not released. Client.Close is an orderly way to remove a Key.
		if finished || lifecycle.Closing(s) {
			release()
		}
	})
	if err != nil {
		release()
		close(done)
	}
	return done
}

// awaitOwner waits until the Key or s ends. If s ends the Key, it then waits for Remove. It returns false if the stop time
// is over first.
func (k *Key) awaitOwner(life context.Context, s *client.Session) (finished bool) {
	select {
	case <-s.Context().Done():
	case <-k.ctx.Done():
	}
	if s.Err() == nil || !k.endsWith(s) {
		return true
	}
	if lifecycle.Closing(s) {
		k.removal() // Client.Close waits for it; a revocation would delete the key without its last value
	}
	k.end(s.Err()) // the writer may be waiting for a response
	stopping, cancel := context.WithTimeout(life, s.StopTime())
	defer cancel()
	select {
	case <-k.givenUp:
		return true
	case <-stopping.Done():
		return false
	}
}

// awaitStop waits until the key may be deleted, or ctx ends.
func (w *writer) awaitStop(ctx context.Context) {
	select {
	case <-w.stopped:
	case <-ctx.Done():
	}
}

// deleteFinished deletes our key in the background once its owner has stopped, because Session.Close may still wait for other
// holders.
func (w *writer) deleteFinished() {
	key := w.cfg.Key
	ours := []client.Compare{client.ModRevision(key).Equal(w.stored.ModRevision), client.Lease(key).Equal(w.session.ID())}
	_ = w.cfg.Client.Go(func(life context.Context) { // fails only after Client.Close
		w.awaitStop(life)
		lifecycle.DeleteFinished(w.cfg.Client, w.session, client.OpTxn(ours, []client.Op{client.OpDelete(key)}, nil))
	})
}
