package ephemeral

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
)

// endsWith reports whether the end of s ends the Key, rather than moving it to the client's next session.
func (k *Key) endsWith(s *client.Session) bool { return k.cfg.Session != nil || lifecycle.Closing(s) }

// hold counts an exclusive Key as a holder of s, until its owner has stopped or it moves to another session. The returned
// channel is closed at that time, or one stop time after s has ended the Key.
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
		finished := k.awaitOwner(life, s)
		if finished || lifecycle.Closing(s) { // Client.Close is an orderly way to remove a Key
			release()
			close(done)
			return
		}
		close(done)
		k.releaseLate(life, s, release)
	})
	if err != nil {
		release()
		close(done)
	}
	return done
}

// releaseLate ends the hold of an owner that has outlasted the stop time, when it calls Remove. If the client gives up the
// lease first, the session logs the hold.
func (k *Key) releaseLate(life context.Context, s *client.Session, release func()) {
	select {
	case <-k.givenUp:
		k.cfg.Client.Logger().Warn(loglimit.OverrunWarning, "key", k.cfg.Key, "stop_time", s.StopTime())
		release()
	case <-s.RenewalContext().Done():
	case <-life.Done(): // the session is another client's
	}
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

// deleteRemains deletes our key in the background, after the end of the session has kept remove from that. The key would
// otherwise refuse the next owner until the lease is revoked.
func (w *writer) deleteRemains() {
	lifecycle.Remains{
		Client:  w.cfg.Client,
		Session: w.session,
		Attempt: w.readAndDelete,
		Stopped: w.stopped,
		Scope:   &w.scope,
	}.Delete()
}

// readAndDelete makes one attempt to delete the key if it is ours, whatever was last seen of it.
func (w *writer) readAndDelete(ctx context.Context) error {
	kv, err := w.cfg.Client.GetOne(ctx, w.cfg.Key)
	if err != nil || !w.owns(kv) {
		return err
	}
	unchanged := client.ModRevision(kv.Key).Equal(kv.ModRevision)
	_, err = w.cfg.Client.Txn().If(unchanged, client.Lease(kv.Key).Equal(kv.Lease)).Then(client.OpDelete(kv.Key)).Commit(ctx)
	return err
}
