package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The limits of [queue.Queue.EnqueueBatch].
const (
	batchJobsMax  = 90
	batchBytesMax = 1 << 20
	jobOverhead   = 256 // what each job counts beyond its payload
	jobBytesMax   = batchBytesMax - jobOverhead
)

// linePusher enqueues the lines of the standard input. It makes one atomic call at a time, with the lines that were read
// during the previous call. So a line never waits for later ones, and the stored lines are always the first of the input.
type linePusher struct {
	app   *app
	queue *queue.Queue[[]byte]
	opts  []queue.EnqueueOption
	tally *lineTally
}

// pushLines enqueues each line of the standard input, until the first that fails.
func (a *app) pushLines(ctx context.Context, q *queue.Queue[[]byte], opts []queue.EnqueueOption) error {
	return a.storeLines(ctx, func(writing context.Context, tally *lineTally) error {
		p := linePusher{app: a, queue: q, opts: opts, tally: tally}
		input := a.readAhead(ctx)
		defer input.stop()
		for {
			batch := input.nextBatch()
			if len(batch) == 0 {
				return input.err
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := p.push(writing, batch); err != nil {
				return err
			}
		}
	})
}

// push enqueues lines, and prints their IDs. If they are too much for the store together, it enqueues each half in turn. So
// a refusal names the first line that does not fit.
func (p linePusher) push(ctx context.Context, lines []cmdutil.InputLine) error {
	items := make([]queue.Item[[]byte], len(lines))
	for i, line := range lines {
		items[i] = queue.Item[[]byte]{Value: line.Text, Opts: p.opts}
	}
	ids, err := p.queue.EnqueueBatch(ctx, items...)
	if half := len(lines) / 2; half > 0 && isTooMuch(err) {
		if err := p.push(ctx, lines[:half]); err != nil {
			return err
		}
		return p.push(ctx, lines[half:])
	}
	for _, line := range lines {
		p.tally.record(line.Number, err)
	}
	if err != nil {
		return lines[0].Wrap(err)
	}
	answers := make([]cmdutil.Answer, len(ids))
	for i, id := range ids {
		answers[i] = jobIDAnswer(id)
	}
	return p.app.PrintAll(answers)
}

// isTooMuch reports whether a call has stored nothing, and one with fewer jobs might succeed.
func isTooMuch(err error) bool {
	overLimit := errors.Is(err, client.ErrTooLarge) || errors.Is(err, client.ErrTooManyOps) || errors.Is(err, queue.ErrTooLarge)
	return (overLimit || errors.Is(err, client.ErrNoSpace)) && !errors.Is(err, client.ErrUncertain)
}

// lineReader reads one batch ahead, in a goroutine.
type lineReader struct {
	lines  chan cmdutil.InputLine // closed at the end of the input, or after an error
	err    error                  // set before lines is closed
	cancel context.CancelFunc
	left   []cmdutil.InputLine // the line that did not fit into the last batch, if any
}

// readAhead starts a reader of the standard input. The caller stops it.
func (a *app) readAhead(ctx context.Context) *lineReader {
	ctx, cancel := context.WithCancel(ctx)
	r := &lineReader{lines: make(chan cmdutil.InputLine, batchJobsMax), cancel: cancel}
	go func() {
		defer close(r.lines)
		r.err = a.EachRecord(ctx, cmdutil.ValueBytesMax, func(line cmdutil.InputLine) error {
			if len(line.Text) > jobBytesMax { // refused here, so that such lines do not pile up in memory
				return fmt.Errorf("%w: the job has %d bytes; the limit is %d", queue.ErrTooLarge, len(line.Text), jobBytesMax)
			}
			r.lines <- line
			return nil
		})
	}()
	return r
}

// nextBatch waits for a line, and returns it with those that have been read since and fit. It returns none at the end.
func (r *lineReader) nextBatch() []cmdutil.InputLine {
	batch := r.left
	r.left = nil
	if batch == nil {
		first, ok := <-r.lines
		if !ok {
			return nil
		}
		batch = append(batch, first)
	}
	size := len(batch[0].Text) + jobOverhead
	for len(batch) < batchJobsMax && len(r.lines) > 0 {
		line := <-r.lines
		size += len(line.Text) + jobOverhead
		if size > batchBytesMax {
			r.left = append(r.left, line)
			break
		}
		batch = append(batch, line)
	}
	return batch
}

// stop ends the goroutine, and waits for it.
func (r *lineReader) stop() {
	r.cancel()
	for range r.lines { // the goroutine may be sending
	}
}
