package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// senderConfig is what a sender needs.
type senderConfig struct {
	// do executes a transaction once.
	do     func(context.Context, schema.Txn) (*schema.Response, error)
	leases *leasepool.Pool // for the keys that expire
	life   *lifetime
	loop   *mailbox
	// reportFull reports that a full store has refused a write, so many times in a row.
	reportFull func(refusals int, err error)
	// reportOmitted reports that a refused write is repeated without its optional puts.
	reportOmitted func(err error)
}

// sender executes the scheduler's requests, and passes the responses back on the loop. Each read gets its own task.
// Writes are collected until flush, and then go to the completer, which combines them into transactions.
//
// Only the loop uses a sender, except for read and respond.
type sender struct {
	conf      senderConfig
	completer *completer

	writes  []*scheduler.Request // collected for the next flush
	pending int                  // requests without a response, including writes
}

func newSender(conf senderConfig) *sender {
	s := &sender{conf: conf}
	s.completer = &completer{
		do:      conf.do,
		leases:  conf.leases,
		full:    conf.reportFull,
		omitted: conf.reportOmitted,
		respond: s.respond,
		wake:    wakeup.New(),
		// A draining member waits for space only as long as it waits for its handlers.
		waitForSpace: func() bool { return conf.life.handlers.Err() == nil },
	}
	return s
}

// start starts the completer's task. A write that cannot be repeated aborts the member.
func (s *sender) start() {
	life := s.conf.life
	life.tasks.Go(func() {
		err := s.completer.run(life.requests)
		life.abort(err)
	})
}

// submit sends reads at once, and collects writes for flush.
func (s *sender) submit(requests []*scheduler.Request) {
	s.pending += len(requests)
	for _, request := range requests {
		if request.ReadOnly {
			s.startRead(request)
		} else {
			s.writes = append(s.writes, request)
		}
	}
}

// hasWrites reports whether writes are waiting for flush.
func (s *sender) hasWrites() bool {
	return len(s.writes) > 0
}

// flush passes the collected writes to the completer.
func (s *sender) flush() {
	s.completer.add(s.writes)
	s.writes = nil
}

// idle reports whether the scheduler has the responses to all submitted requests.
func (s *sender) idle() bool {
	return s.pending == 0
}

// startRead executes a read in a new task. A read that cannot be repeated aborts the member.
func (s *sender) startRead(request *scheduler.Request) {
	s.conf.life.tasks.Go(func() {
		response, err := s.read(request.Txn)
		if err != nil {
			s.conf.life.abort(err)
			return
		}
		s.respond([]*scheduler.Request{request}, []*schema.Response{response})
	})
}

// respond passes responses to the scheduler. It is called by tasks.
func (s *sender) respond(requests []*scheduler.Request, responses []*schema.Response) {
	s.conf.loop.post(func() {
		s.pending -= len(requests)
		for i, request := range requests {
			request.Complete(responses[i])
		}
	})
}

// readFunc is the type of [sender.read].
type readFunc func(schema.Txn) (*schema.Response, error)

// read repeats a read until it has a response, its error is not retriable, or the member is aborted. It blocks, so the
// loop must not call it.
func (s *sender) read(txn schema.Txn) (*schema.Response, error) {
	ctx := s.conf.life.requests
	var response *schema.Response
	err := retry.While(ctx, retriable.Has, func() (err error) {
		response, err = s.conf.do(ctx, txn)
		return err
	})
	return response, err
}

// retriable are the errors after which the same member can repeat a request. A replaced cluster needs a new member.
const retriable = errclass.Transient &^ errclass.Replaced
