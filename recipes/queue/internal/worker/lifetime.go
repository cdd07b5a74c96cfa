package worker

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// interrupt ends the contexts of the jobs, after ctx has ended.
func (m *member) interrupt(ctx context.Context) {
	m.cancelJobs(fmt.Errorf("worker is stopping: %w", retry.Why(ctx)))
}

// abort ends the member and its jobs' contexts, if err is not nil. Any goroutine may call it.
func (m *member) abort(err error) {
	if err == nil {
		return
	}
	if !errors.Is(err, ErrClaimLost) {
		err = fmt.Errorf("%w: %w", ErrClaimLost, err)
	}
	m.cancelJobs(err)
	m.cancel(err)
}
