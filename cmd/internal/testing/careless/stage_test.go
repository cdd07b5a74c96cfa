//go:build integration

package careless

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// ttl is that of all sessions; it is the default, because the client of a member has no other.
const ttl = 10 * time.Second

// stage is a member in virtual time with two processes that want the same hold: the holder has it first.
type stage struct {
	*rig
	hold          hold
	holder, rival *party

	running     atomic.Int32 // functions
	holderCalls atomic.Int32
	rivalCalls  atomic.Int32
}

// party is a process of a stage.
type party struct {
	*testing.T
	id        string
	client    *client.Client
	cut       func(time.Duration) // breaks its connections for that long
	retries   bool                // the holder's end counts as a crash or a failure
	timeout   time.Duration       // of its jobs and messages
	candidacy []election.Option
	cancel    context.CancelFunc
	done      chan struct{}
	err       error // of its call; readable once done is closed
}

// newStage returns a stage on which nothing runs yet. If embedded is set, the holder has the member's own client.
func newStage(t *testing.T, h hold, embedded bool) *stage {
	s := &stage{rig: &rig{T: t}, hold: h}
	conf := client.Config{Logger: s.log.Logger(slog.LevelInfo)}
	s.member = fixture.Start(t, func(c *server.Config) {
		if embedded { // with TLS, the member's client connects within the process
			c.ClientTLS.Auto = true
			conf.TLS = &tls.Config{InsecureSkipVerify: true}
		}
	})
	// Of these two ids, the first gets the partitioner's item.
	s.holder, s.rival = &party{T: t, id: "a"}, &party{T: t, id: "b"}
	s.rival.client, s.rival.cut = s.member.ClientWith(conf)
	if embedded {
		s.holder.client = s.member.Server.Client()
	} else {
		s.holder.client, s.holder.cut = s.member.ClientWith(conf)
	}
	return s
}

// start calls run until the party is canceled or the test ends. It recovers a careless panic.
func (p *party) start(run func(context.Context) error) {
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(p.Context())
	p.done = make(chan struct{})
	p.Cleanup(func() { <-p.done })
	go func() {
		defer close(p.done)
		defer func() {
			if v := recover(); v != nil {
				assert.Equal(p, errCareless, v)
				p.err = errCareless
			}
		}()
		p.err = run(ctx)
	}()
}

// counted counts the calls of fn, and checks that no other function runs beside it.
func (s *stage) counted(calls *atomic.Int32, fn function) function {
	return func(ctx context.Context, txn func() *client.GuardedTxn) error {
		assert.EqualValues(s, 1, s.running.Add(1), "functions overlap")
		defer s.running.Add(-1)
		calls.Add(1)
		return fn(ctx, txn)
	}
}

// startHolder returns when the holder has called fn.
func (s *stage) startHolder(fn function) {
	s.holder.start(func(ctx context.Context) error { return s.hold.run(ctx, s.holder, s.counted(&s.holderCalls, fn)) })
	s.feed(time.Second)
	s.await("the holder's call", func() bool { return s.holderCalls.Load() > 0 })
}

// feed makes work for one call, after a time in which the processes can join.
func (s *stage) feed(after time.Duration) {
	if s.hold.feed != nil {
		s.member.Elapse(after)
		s.hold.feed(s.rival)
	}
}

// startRival tries until the rival's function has been called.
func (s *stage) startRival() {
	run := s.hold.run
	if s.hold.rival != nil {
		run = s.hold.rival
	}
	fn := s.counted(&s.rivalCalls, func(ctx context.Context, _ func() *client.GuardedTxn) error {
		backoff.Sleep(ctx, retryPause)
		return nil
	})
	s.rival.start(func(ctx context.Context) (err error) {
		for s.rivalCalls.Load() == 0 && backoff.Sleep(ctx, retryPause) {
			err = run(ctx, s.rival, fn)
		}
		return err
	})
	s.member.Elapse(time.Second)
}

// requireRivalSoon checks that the rival gets its turn without waiting for a lease or a delay.
func (s *stage) requireRivalSoon() {
	s.member.Elapse(ttl / 4)
	require.Positive(s, s.rivalCalls.Load(), "the rival has not run; the log has:\n%s", s.logged())
}

// requireReported cancels the holder, and checks that its call has returned the text or its client has logged it.
func (s *stage) requireReported(text string) {
	s.holder.cancel()
	<-s.holder.done
	s.member.Elapse(time.Second)
	require.Contains(s, errors.Join(s.holder.err, errors.New(s.logged())).Error(), text)
}

// async runs f in the background, and returns whether it has returned.
func (s *stage) async(f func() error) (returned func() bool) {
	var done atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		assert.NoError(s, f())
		done.Store(true)
	})
	s.Cleanup(wg.Wait)
	return done.Load
}
