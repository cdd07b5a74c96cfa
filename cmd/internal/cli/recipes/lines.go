package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// lineTally records which lines of the standard input are stored. Its user stores them in order, and none after a failure.
// Apart from stored, it belongs to one goroutine at a time.
type lineTally struct {
	stored     atomic.Int64 // how many
	lastStored int
	// The lines whose response was lost; 0 if there are none.
	firstUncertain, lastUncertain int

	showProgress func() // called with the first stored line
}

// record adds the outcome of the line with that number.
func (t *lineTally) record(number int, err error) {
	switch {
	case err == nil:
		t.lastStored = number
		if t.stored.Add(1) == 1 {
			t.showProgress()
		}
	case errors.Is(err, client.ErrUncertain):
		t.lastUncertain = number
		if t.firstUncertain == 0 {
			t.firstUncertain = number
		}
	}
}

// String says which lines are stored.
func (t *lineTally) String() string {
	switch {
	case t.lastStored == 0 && t.firstUncertain == 0:
		return "stored no line"
	case t.lastStored == 0:
		return fmt.Sprintf("may have stored %s, and stored no other line", lineRange(t.firstUncertain, t.lastUncertain))
	case t.firstUncertain == 0:
		return fmt.Sprintf("stored %s, and no later line", lineRange(1, t.lastStored))
	}
	return fmt.Sprintf("stored %s, possibly %s, and no later line", lineRange(1, t.lastStored), lineRange(t.firstUncertain, t.lastUncertain))
}

func lineRange(first, last int) string {
	if first == last {
		return fmt.Sprintf("line %d", first)
	}
	return fmt.Sprintf("lines %d to %d", first, last)
}

// storeLines calls store, and says which lines are stored if that fails. store stops reading when ctx ends, and writes under
// the context that it is given. That lasts for --timeout longer, so that a signal leaves no write without an outcome.
func (a *app) storeLines(ctx context.Context, store func(writing context.Context, tally *lineTally) error) error {
	writing, cancel := outlast(ctx, a.Timeout)
	defer cancel()
	tally := new(lineTally)
	stopProgress := func() {}
	tally.showProgress = func() {
		if !a.sharesTerminal() {
			stopProgress = a.ShowProgress(ctx, func(context.Context) string { return fmt.Sprintf("lines stored: %d", tally.stored.Load()) })
		}
	}
	err := store(writing, tally)
	stopProgress()
	if err != nil {
		a.Notef("%v", tally)
	}
	return err
}

// sharesTerminal reports whether the input or the results may show on a terminal, where a line of progress would garble them.
func (a *app) sharesTerminal() bool {
	_, printsToTerminal := cmdutil.TerminalOf(a.Out)
	return printsToTerminal || a.WritesToPipe() || a.ReadsTerminal()
}

// outlast returns a context that ends d after ctx.
func outlast(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(d):
			cancel()
		case <-later.Done():
		}
	})
	return later, func() {
		stop()
		cancel()
	}
}
