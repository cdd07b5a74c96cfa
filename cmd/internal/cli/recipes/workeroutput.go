package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// stallPoll is how often a task that waits for the end of a stall checks for it.
const stallPoll = 50 * time.Millisecond

var (
	// errNoOutput is the cause when a worker leaves because it cannot write. It starts no command from then on.
	errNoOutput      = errors.New("cannot write to standard output")
	errOutputStalled = fmt.Errorf("%w: it is not being read", errNoOutput)
	errReaderGone    = fmt.Errorf("%w: its reader has gone", errNoOutput)

	// errOutputLost makes a task a dead letter. It does not match errNoOutput, which would run the command again.
	errOutputLost = errors.New("the command succeeded, but its output could not be written")
)

// workerOutput passes on the standard output of a worker's commands, and keeps the worker from taking work while that
// is impossible.
type workerOutput struct {
	app   *cmdutil.App
	relay *cmdutil.Relay
	noun  string
	stop  context.CancelCauseFunc // makes the worker drain and exit
	lost  atomic.Bool             // a write has failed

	mu      sync.Mutex
	running int // commands
}

// run calls command with its standard output, and waits until that is written or ctx ends. In the second case the
// output has stalled, and no command starts until it is read.
//
// It returns the error of command, or why that was not called. If command has succeeded and a write of its output has
// failed, the error is errOutputLost.
func (o *workerOutput) run(ctx context.Context, joined membership, t task, command func(out *cmdutil.RelayPipe) error) error {
	if cause := context.Cause(joined.ctx); errors.Is(cause, errNoOutput) {
		return cause
	}
	if !o.begin() {
		o.awaitReader(ctx, joined)
		return errOutputStalled // even if the stall is over, because the wait has used a part of the task's timeout
	}
	defer o.end(joined)
	var result error
	unwritten := make(chan error, 1) // after a stall, the write can fail when run has returned
	onFailure := func(err error) {
		unwritten <- err
		o.fail(t, err)
	}
	stalled, err := o.relay.Run(ctx, func(out *cmdutil.RelayPipe) { result = command(out) }, onFailure)
	if err != nil {
		return err
	}
	if stalled {
		o.app.Notef("the output of %s %s is not being read; this worker starts no %ss until it is", o.noun, t.name(), o.noun)
	}
	if result == nil && len(unwritten) > 0 {
		return fmt.Errorf("%w: %w", errOutputLost, <-unwritten)
	}
	return result
}

// begin counts a command as running, or returns false if the output has stalled.
func (o *workerOutput) begin() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.relay.Stalled() {
		return false
	}
	o.running++
	return true
}

// end undoes begin. A worker whose output has stalled leaves after its last command, so that the drain stops none.
func (o *workerOutput) end(joined membership) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running--
	if o.running == 0 && o.relay.Stalled() {
		joined.leave(errOutputStalled)
	}
}

// awaitReader waits until the stall is over, the worker leaves, or ctx ends.
func (o *workerOutput) awaitReader(ctx context.Context, joined membership) {
	for o.relay.Stalled() && joined.ctx.Err() == nil && ctx.Err() == nil {
		backoff.Sleep(ctx, stallPoll)
	}
}

// fail stops the worker after a failed write.
func (o *workerOutput) fail(t task, err error) {
	o.lost.Store(true)
	if cmdutil.IsBrokenPipe(err) {
		o.stop(errReaderGone)
	} else {
		o.stop(fmt.Errorf("%w: %w", errNoOutput, err))
	}
	o.app.Notef("output of %s %s is lost: %v; this worker takes no more %ss", o.noun, t.name(), err, o.noun)
}

// finish waits for the remaining output, and returns the result of a worker that ran under ctx and has ended with err.
func (o *workerOutput) finish(ctx context.Context, err error) error {
	o.relay.Wait() // the program reports at its exit what a signal has left unwritten
	switch cause := context.Cause(ctx); {
	case errors.Is(err, errMaxReached) && !o.lost.Load(): // even if the reader has gone since
		return err
	case !isOrderlyEnd(err), !errors.Is(cause, errNoOutput):
		return err
	default:
		return cause
	}
}
