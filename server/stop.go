package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
)

// lifecycle is how a member ends: stopped is cancelled, with the reason, by Stop,
// Kill or a fatal error; shutdown then ends everything and closes done.
type lifecycle struct {
	stopped   context.Context
	end       context.CancelCauseFunc
	graceful  atomic.Bool
	stopOnce  sync.Once
	drainOnce sync.Once
	removal   chan struct{} // closed when the member knows that it was removed
	stopping  chan struct{} // closed when streams are to end
	loaded    chan struct{} // closed once all parts exist; until then HTTP handlers must not use them
	ready     chan struct{} // closed once the member has joined and published its addresses
	done      chan struct{} // closed when nothing of the member runs any more
	workers   sync.WaitGroup
}

// drainTimeout limits how long a graceful stop waits for requests in flight.
const drainTimeout = time.Second

// handOverMin is how long a graceful stop allows for the leadership transfer even if its context has ended.
const handOverMin = 2 * time.Second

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
		s.api.drain(ctx)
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

// fail stops the member at once, after an error that it cannot recover from. Nothing
// is flushed and nothing is acknowledged after it.
func (s *server) fail(err error) {
	err = s.explainMissingFile(err)
	s.log.Error("stopping after a fatal error", "err", err, checkpoint.PanicStack(err))
	s.end(err)
}

// served ends the member if a listener has failed.
func (s *server) served(l net.Listener, err error) {
	if err != nil {
		s.fail(fmt.Errorf("serve %s: %w", l.Addr(), err))
	}
}

func (s *server) refuseLostData(reason error) {
	if err := s.dir.MarkDataLost(reason); err != nil {
		s.log.Error("cannot mark the data directory", "err", err)
	}
	s.fail(fmt.Errorf("%w: %w", ErrDataLost, reason))
}

func (s *server) recordRemoval(reason error) {
	close(s.removal)
	if err := s.dir.MarkRemoved(reason); err != nil {
		s.log.Error("cannot mark the data directory", "err", err)
	}
}

func (s *server) removed(reason error, applied bool) {
	if applied { // the last checkpoint has the removal too
		s.graceful.Store(true)
	}
	s.fail(fmt.Errorf("%w: %w", ErrRemoved, reason))
}

// shutdown waits for the member's end and then stops its parts from the outside in: clients, peers, the node, the tasks,
// the background workers, and last the files that all of them use.
func (s *server) shutdown() {
	<-s.stopped.Done()
	if stalled := errors.Is(context.Cause(s.stopped), ErrStalled); stalled {
		close(s.done) // goroutines that wait for the disk may do so forever
	} else {
		defer close(s.done)
	}
	s.recordLostFiles()
	var ownClient sync.WaitGroup
	ownClient.Go(s.inProcess.close) // after a failure or Kill, the other parts do not wait for users' functions
	defer ownClient.Wait()
	s.api.stop()
	s.peers.Close()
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
