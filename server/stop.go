package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// drainTimeout limits how long a graceful stop waits for requests in flight.
const drainTimeout = time.Second

// handOverMin is how long a graceful stop allows for the leadership transfer even if its context has ended.
const handOverMin = 2 * time.Second

func (s *server) Ready() <-chan struct{} { return s.ready }

func (s *server) Done() <-chan struct{} { return s.done }

func (s *server) Err() error {
	select {
	case <-s.done:
		return context.Cause(s.stopped)
	default:
		return nil
	}
}

func (s *server) Stop(ctx context.Context) error {
	s.stopOnce.Do(func() {
		s.inProcess.close() // while the member still serves its functions and revokes its sessions
		s.handOver(ctx)
		s.drain()
		s.graceful.Store(true)
		s.end(ErrStopped)
	})
	<-s.done
	if err := context.Cause(s.stopped); !errors.Is(err, ErrStopped) && !errors.Is(err, ErrKilled) {
		return err
	}
	return nil
}

// handOver moves leadership to another member. The context of a deferred Stop has usually ended, so ctx counts only
// after handOverMin.
func (s *server) handOver(ctx context.Context) {
	waiting, cancel := context.WithCancel(s.stopped)
	var limiter sync.WaitGroup
	limiter.Go(func() {
		defer cancel()
		backoff.Sleep(waiting, handOverMin)
		select {
		case <-ctx.Done():
		case <-waiting.Done():
		}
	})
	s.node.HandOver(waiting, "the member stops")
	cancel()
	limiter.Wait()
}

// drain ends the clients' streams, takes no new requests, and waits for those in flight.
func (s *server) drain() {
	s.drainOnce.Do(func() {
		ctx, cancel := context.WithTimeout(s.stopped, drainTimeout)
		defer cancel()
		close(s.stopping)
		s.api.leave(ctx)
	})
}

// drainWhenRemoved sends clients to other members as soon as this one knows of its removal. It runs a little longer to
// answer the request that removed it, but the leader no longer tells it the outcome of a write.
func (s *server) drainWhenRemoved() {
	select {
	case <-s.removal:
		s.drain()
	case <-s.stopped.Done():
	}
}

func (s *server) Kill() {
	s.end(ErrKilled)
	<-s.done
}

// shutdown waits for the member's end and then stops its parts from the outside in: clients, peers, watches, the node,
// the background workers, and last the files that all of them use.
func (s *server) shutdown() {
	<-s.stopped.Done()
	if stalled := errors.Is(context.Cause(s.stopped), ErrStalled); stalled {
		close(s.done) // goroutines that wait for the disk may do so forever
	} else {
		defer close(s.done)
	}
	var ownClient sync.WaitGroup
	ownClient.Go(s.inProcess.close) // after a failure or Kill, the other parts do not wait for users' functions
	defer ownClient.Wait()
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
	if err := s.closeDir(); err != nil {
		s.log.Error("cannot close the data directory", "err", err)
	}
	s.log.Info("stopped", "cause", context.Cause(s.stopped))
}
