package porting

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// service is a set of replicas that contend for one name. A replica keeps the lock or the leadership until the test
// ends its turn, so the test needs no clock to see that the others wait.
//
// The replicas use only ctx, fail, turns and holder. The other fields belong to the test's goroutine.
type service struct {
	t       *testing.T
	cluster *harness.Cluster
	client  *client.Client
	name    string

	ctx    context.Context
	fail   context.CancelCauseFunc // ends ctx, and so each wait of the test
	turns  chan turn
	holder atomic.Pointer[string] // the id of the replica that works

	started int // replicas so far
}

// turn is one time that a replica holds the lock or leads.
type turn struct {
	id    string
	token fence.Token
	end   context.CancelFunc
}

// replica is a running program.
type replica struct {
	id   string
	stop func() // as at SIGTERM, and waits for the exit
}

func newService(t *testing.T, cluster *harness.Cluster, name string) *service {
	c, err := newClient(cluster)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	ctx, fail := context.WithCancelCause(interoptest.Context(t))
	return &service{t: t, cluster: cluster, client: c, name: name, ctx: ctx, fail: fail, turns: make(chan turn)}
}

func (s *service) start(version string, run program) replica {
	s.started++
	id := fmt.Sprintf("%s-%d", version, s.started)
	work := func(ctx context.Context, token fence.Token) { s.work(ctx, id, token) }
	ctx, cancel := context.WithCancel(s.ctx)
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		err := run(ctx, settings{cluster: s.cluster, name: s.name, id: id, work: work})
		if ctx.Err() == nil {
			s.fail(fmt.Errorf("%s has exited: %w", id, err))
		}
	}()
	stop := func() {
		cancel()
		<-exited
	}
	s.t.Cleanup(stop)
	return replica{id: id, stop: stop}
}

// work offers a replica's turn to the test, and returns when the turn ends or the replica stops.
func (s *service) work(ctx context.Context, id string, token fence.Token) {
	if other := s.holder.Swap(&id); other != nil {
		s.fail(fmt.Errorf("two holders: %s and %s", *other, id))
	}
	defer s.holder.Store(nil)
	ctx, end := context.WithCancel(ctx)
	defer end()
	select {
	case s.turns <- turn{id: id, token: token, end: end}:
		<-ctx.Done()
	case <-ctx.Done():
	}
}

// nextTurn returns when one replica works and all others wait for it.
func (s *service) nextTurn() turn {
	var next turn
	select {
	case next = <-s.turns:
	case <-s.ctx.Done():
	}
	s.awaitWaiters()
	return next
}

// awaitWaiters returns when all replicas but one wait. An election has the keys of a lock.
func (s *service) awaitWaiters() {
	for info, err := range lock.Watch(s.ctx, s.client, s.name) {
		s.requireNoFailure()
		require.NoError(s.t, err)
		if len(info.Waiters) == replicas-1 {
			return
		}
	}
}

func (s *service) requireNoFailure() {
	s.t.Helper()
	require.NoError(s.t, context.Cause(s.ctx))
}
