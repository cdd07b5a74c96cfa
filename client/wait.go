package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

// confirmationSharing is how much older than asked for a confirmation may be, so that waits with close deadlines share one.
const confirmationSharing = 100 * time.Millisecond

// Wait decides whether the timeout of a wait matches [ErrUnavailable]; see "Timeouts of waits" in the package documentation.
// It is for the recipes only, and may change in any release. The zero Wait changes no error.
type Wait struct {
	ctx    context.Context
	client *Client
	check  *deadlineCheck // nil without a deadline
}

// BeginWait begins a wait that ctx limits. The caller must call [Wait.End]. It is for the recipes only, and may change in any
// release.
//
// Without a deadline, it neither allocates nor reads the clock.
func (c *Client) BeginWait(ctx context.Context) Wait {
	deadline, ok := ctx.Deadline()
	if !ok {
		return Wait{ctx: ctx, client: c}
	}
	check := &deadlineCheck{quorum: c.core.pool.Quorum(), began: time.Now(), deadline: deadline}
	check.mu.Lock()
	defer check.mu.Unlock()
	// A short wait first leaves the time for its own requests, which mostly end it or bring the confirmation.
	check.timer = time.AfterFunc(max(deadline.Sub(check.began)-conn.LeadMax, conn.ConfirmPause), check.request)
	return Wait{ctx: ctx, client: c, check: check}
}

// End ends the wait, and returns the error for its caller. It changes only an error that reports the end of the context.
func (w Wait) End(err error) error {
	var since time.Time
	if w.check != nil {
		since = w.check.stop()
	}
	switch {
	case err == nil, w.ctx == nil:
	case errors.Is(w.ctx.Err(), context.Canceled):
		return w.canceled(err)
	case w.check != nil && errors.Is(err, context.DeadlineExceeded) && !time.Now().Before(w.check.deadline):
		return w.check.explain(err, since)
	}
	return err
}

// canceled removes ErrUnavailable from a cancellation, unless it is that of a known outage or of the context's cause.
func (w Wait) canceled(err error) error {
	blames := errors.Is(err, context.Canceled) && errors.Is(err, ErrUnavailable)
	if !blames || w.client.core.pool.Trouble() != nil || errors.Is(context.Cause(w.ctx), ErrUnavailable) {
		return err
	}
	return &waitError{text: err.Error(), err: withoutOutage{err}}
}

// deadlineCheck gets a confirmation from the cluster shortly before the deadline of a wait.
type deadlineCheck struct {
	quorum          *conn.Quorum
	began, deadline time.Time

	mu      sync.Mutex // protects what follows
	timer   *time.Timer
	since   time.Time // what was requested; zero before that
	stopped bool
}

// request runs when the timer fires. The lead is read only then, because a new client does not know its round trip yet.
func (d *deadlineCheck) request() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stopped {
		return
	}
	lead := d.quorum.Lead()
	if early := time.Until(d.deadline) - lead; early > 0 {
		d.timer.Reset(early)
		return
	}
	d.since = d.oldestConfirmation(lead)
	d.quorum.Request(d.since)
}

// oldestConfirmation returns the earliest time at which a request that vouches for the wait can have been sent.
func (d *deadlineCheck) oldestConfirmation(lead time.Duration) time.Time {
	if recent := d.deadline.Add(-lead - confirmationSharing); recent.After(d.began) {
		return recent
	}
	return d.began
}

// stop ends the check, and returns the time since which the wait needs a confirmation.
func (d *deadlineCheck) stop() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopped = true
	d.timer.Stop()
	if d.since.IsZero() {
		return d.oldestConfirmation(d.quorum.Lead())
	}
	return d.since
}

// explain adds to a timeout whether the cluster was available.
func (d *deadlineCheck) explain(err error, since time.Time) error {
	text := err.Error()
	if inner, ok := errors.AsType[*waitError](err); ok { // this wait has seen more than one that it contains
		text = strings.Replace(text, inner.note, "", 1)
	}
	absence := d.quorum.Absence(since)
	if absence != nil || errors.Is(err, errclass.ErrStalled) {
		note := "; the cluster is unavailable"
		if absence != nil && !strings.Contains(text, absence.Error()) {
			note += ": " + absence.Error()
		}
		return &waitError{text: text + note, note: note, err: errors.Join(err, ErrUnavailable, absence)}
	}
	note := "; the cluster is available"
	if !d.quorum.Confirmed(since) {
		note = "; the time was too short for a response from the cluster"
	}
	if blocked, ok := errors.AsType[*errclass.BlockedError](err); ok {
		note += ", and " + blocked.By
	}
	if d.began.Before(d.deadline) {
		d.quorum.Request(since) // so that a series of waits that are too short notices an outage
	}
	// A request that was in flight at the deadline says "unavailable", although it has not failed.
	expired := context.DeadlineExceeded.Error()
	text = strings.ReplaceAll(text, ErrUnavailable.Error()+": "+expired, expired)
	return &waitError{text: text + note, note: note, err: withoutOutage{err}}
}

// waitError is the error of a wait whose context has ended.
type waitError struct {
	text string
	note string // the end of text, about the cluster
	err  error
}

func (e *waitError) Error() string { return e.text }
func (e *waitError) Unwrap() error { return e.err }

// withoutOutage matches what its error matches, except that the cluster cannot be reached.
type withoutOutage struct{ err error }

func (e withoutOutage) Error() string      { return e.err.Error() }
func (e withoutOutage) As(target any) bool { return errors.As(e.err, target) }

func (e withoutOutage) Is(target error) bool {
	return !errors.Is(target, ErrUnavailable) && !errors.Is(target, ErrNoLeader) && errors.Is(e.err, target)
}
