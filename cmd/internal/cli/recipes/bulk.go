package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/progress"
)

// bulkChange has the words for a change of many jobs or dead letters.
type bulkChange struct {
	noun  string // "dead letters"
	done  string // "redriven"
	total int    // 0 if it is not known
}

// status says how far the change has come.
func (b bulkChange) status(n int) string {
	if b.total > 0 {
		return fmt.Sprintf("%d of %d %s %s", n, max(n, b.total), b.noun, b.done)
	}
	return fmt.Sprintf("%d %s %s", n, b.noun, b.done)
}

// runBulk calls change, shows its progress on a terminal, and prints how many items it has changed. After a signal or an
// error, the message has that number.
func (a *app) runBulk(ctx context.Context, b bulkChange, change func(context.Context) (int, error)) error {
	var done atomic.Int64
	stop := a.ShowProgress(ctx, func(context.Context) string { return b.status(int(done.Load())) })
	n, err := change(progress.With(ctx, &done))
	stop()
	if err == nil {
		return a.printCount(b.done, n, nil)
	}
	if signal, ok := cmdutil.SignalOf(ctx); ok {
		status := b.status(n)
		if errors.Is(err, client.ErrUncertain) { // the last transaction was on its way
			status = "at least " + status
		}
		return cmdutil.ExitCode{Code: signal.Code(), Err: fmt.Errorf("interrupted: %s", status)}
	}
	if n > 0 || b.total > 1 {
		return fmt.Errorf("%s, then: %w", b.status(n), err)
	}
	return err
}
