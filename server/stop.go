package server

import (
	"context"
	"errors"
	"time"
)

// drainTimeout limits how long a graceful stop waits for requests in flight.
const drainTimeout = time.Second

// Ready is closed once the member has joined its cluster: there is a leader,
// and the member's addresses are published.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Done is closed when nothing of the member runs any more; after ErrStalled
// it is closed at once, because a goroutine that waits for the disk cannot be
// interrupted.
func (s *Server) Done() <-chan struct{} { return s.done }

// Err returns nil while the member runs, then the reason of its end:
// ErrStopped, ErrKilled, or the failure that ended it.
func (s *Server) Err() error {
	select {
	case <-s.done:
		return context.Cause(s.stopped)
	default:
		return nil
	}
}

// Stop shuts the member down gracefully: its own client is closed, a leader hands over
// to the most up-to-date follower, streams are ended so that clients move on,
// requests in flight are answered, the state is written to the checkpoint. It
// returns when all of it is over; ctx limits the wait for the hand-over and for
// requests. Stopping twice is harmless.
func (s *Server) Stop(ctx context.Context) error {
	s.stopOnce.Do(func() {
		s.inProcess.close() // while there is a member that ends its sessions
		s.node.HandOver(ctx, "the member stops")
		ctx, cancel := context.WithTimeout(ctx, drainTimeout)
		defer cancel()
		close(s.stopping)
		s.api.leave(ctx)
		s.graceful.Store(true)
		s.end(ErrStopped)
	})
	<-s.done
	if err := context.Cause(s.stopped); !errors.Is(err, ErrStopped) && !errors.Is(err, ErrKilled) {
		return err
	}
	return nil
}

// Kill ends the member abruptly, as a crash would: no leadership transfer, no
// notice to clients, and no further writes. It is meant for tests and
// demonstrations.
func (s *Server) Kill() {
	s.end(ErrKilled)
	<-s.done
}

// shutdown waits for the member's end and then stops its parts from the outside in: clients, peers, watches, the node,
// the background workers, and last the files that all of them use.
func (s *Server) shutdown() {
	<-s.stopped.Done()
	if stalled := errors.Is(context.Cause(s.stopped), ErrStalled); stalled {
		close(s.done) // goroutines that wait for the disk may do so forever
	} else {
		defer close(s.done)
	}
	s.inProcess.close()
	s.api.stop()
	s.peers.Close()
	s.hub.Close()
	s.node.Stop()
	s.scheduler.Stop()
	s.workers.Wait()
	if s.graceful.Load() {
		if err := s.checkpointer.SaveLast(); err != nil {
			s.log.Error("cannot write the final checkpoint", "err", err)
		}
	}
	if err := s.api.closeAudit(); err != nil {
		s.log.Error("cannot close the audit log", "err", err)
	}
	if err := s.dir.Close(); err != nil {
		s.log.Error("cannot close the data directory", "err", err)
	}
	s.log.Info("stopped", "cause", context.Cause(s.stopped))
}
