package attempt

import (
	"errors"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// DefaultMaxAttempts is the limit of a job or message that has no order to keep, unless the user has set one.
const DefaultMaxAttempts = 20

// delayMax limits a delay, so that adding it to a time or doubling it cannot overflow.
const delayMax = 100 * 365 * 24 * time.Hour

// unburiedDelayMin is the least pause after the last attempt, for which a short backoff was not chosen.
const unburiedDelayMin = 10 * time.Second

// repeatPauses is the backoff of repeats.
var repeatPauses = backoff.Policy{Min: 10 * time.Millisecond, Max: 10 * time.Second}

// directive is an error with which a handler says what becomes of its job or message.
type directive struct {
	err     error          // may be nil
	delay   *time.Duration // instead of the backoff
	discard bool
	snooze  bool
}

// Retry returns an error that counts a failed attempt, and replaces the backoff.
func Retry(err error, after time.Duration) error {
	return &directive{err: callback.Checked(err), delay: &after}
}

// Discard returns an error that makes a dead letter at once.
func Discard(err error) error { return &directive{err: callback.Checked(err), discard: true} }

// Snooze returns an error that postpones the next call, and counts no attempt.
func Snooze(d time.Duration) error { return &directive{delay: &d, snooze: true} }

func (d *directive) Error() string {
	switch {
	case d.err != nil:
		return d.err.Error()
	case d.discard:
		return "discarded by the handler"
	case d.snooze:
		return "snoozed"
	}
	return "the handler asked for a retry"
}

func (d *directive) Unwrap() error { return d.err }

// Directive is the Directive of packages queue and pubsub, which document it.
type Directive struct {
	Discard, Retry, Snooze bool
	Delay                  time.Duration
}

// DirectiveOf returns the directive that [Policy.Judge] follows for a handler's error.
func DirectiveOf(err error) Directive {
	d, ok := errors.AsType[*directive](callback.Checked(err))
	switch {
	case !ok:
		return Directive{}
	case d.discard:
		return Directive{Discard: true}
	case d.snooze:
		return Directive{Snooze: true, Delay: *d.delay}
	}
	return Directive{Retry: true, Delay: *d.delay}
}

// Kind says what becomes of a job or message after an attempt.
type Kind uint8

// The kinds of a Verdict.
const (
	Done     Kind = iota
	Failed        // an attempt is counted, and another follows
	Dead          // an attempt is counted, and it was the last
	Snoozed       // the handler has asked for a later call
	Repeated      // the store was in the way: a repeat is counted instead of an attempt, and must be reported
)

// Result is what is known when an attempt has ended.
type Result struct {
	// Err is the error of [Slot.Call].
	Err error
	// Refused is why the attempt's transaction did not commit. It is nil if there was none, or a later one has committed.
	Refused error
	// Starved means that the transaction timed out while it waited for those of other handlers.
	Starved bool
	// Failures and Repeats are the counts before this attempt.
	Failures, Repeats int
}

// Verdict is what a Result means.
type Verdict struct {
	Kind Kind
	Err  error // nil only for Done
	// Delay is the time until the next call. Requested means that the handler has chosen it.
	Delay     time.Duration
	Requested bool
	// Discarded means that a verdict of Dead does not depend on the number of attempts.
	Discarded bool
}

// Policy has the settings that decide a verdict. The zero value retries forever.
//
// Without a limit of attempts, delays that suit [DefaultMaxAttempts] attempts must not become a busy loop. So the argument
// of Backoff stops at that number, before a doubling overflows. From that failure on, the delay is also at least 1 ms for
// each failure so far, up to 1 s.
type Policy struct {
	MaxAttempts int
	Backoff     func(failures int) time.Duration
	// Log gets a panic of Backoff. It must be set if Backoff is the user's.
	Log *slog.Logger
}

// Judge decides what an attempt's result means, for every way to consume.
func (p Policy) Judge(r Result) Verdict {
	v := Verdict{Err: r.Err}
	if v.Err == nil {
		v.Err = r.Refused
	}
	if v.Err == nil {
		return Verdict{Kind: Done}
	}
	d, ok := errors.AsType[*directive](v.Err)
	if !ok {
		d = &directive{}
	}
	switch {
	case d.discard:
		v.Kind = Dead
		v.Discarded = true
	case d.snooze:
		v.Kind = Snoozed
	case r.blamesStore():
		v.Kind = Repeated
		v.Delay = RepeatDelay(r.Repeats)
	case p.MaxAttempts > 0 && r.Failures+1 >= p.MaxAttempts:
		v.Kind = Dead
	default:
		v.Kind = Failed
	}
	if d.delay != nil {
		v.Delay = clampDelay(*d.delay)
		v.Requested = true
	} else if v.Kind == Failed {
		v.Delay = p.Delay(r.Failures + 1)
	}
	if v.Kind == Failed {
		v.Delay = max(v.Delay, p.leastDelay(r.Failures+1))
	}
	return v
}

// leastDelay returns the shortest pause after so many failed attempts.
func (p Policy) leastDelay(failures int) time.Duration {
	if p.MaxAttempts > 0 || failures < DefaultMaxAttempts {
		return 0
	}
	return min(time.Duration(failures)*time.Millisecond, time.Second)
}

// Unburied turns a verdict of Dead, for which the store has no room, into a failed attempt that follows so many others.
func (p Policy) Unburied(v Verdict, failures int) Verdict {
	return Verdict{Kind: Failed, Err: v.Err, Delay: max(unburiedDelayMin, v.Delay, p.Delay(failures+1))}
}

// ReportNoRoomForLetter logs the reason for [Policy.Unburied].
func ReportNoRoomForLetter(consumer report.Subject, err error) {
	consumer.Blocked("no room for dead letters; retrying beyond the last attempt until you purge some, delete data or raise the quota", err, "error", err)
}

// blamesStore reports whether the attempt has met a conflict, a full store or an outage. Other transient errors may be
// the handler's fault: a lease that it has named stays expired.
func (r Result) blamesStore() bool {
	if errors.Is(r.Err, client.ErrNoSpace) || errors.Is(r.Refused, client.ErrNoSpace) {
		return true
	}
	return r.Starved || errors.Is(r.Refused, client.ErrConflict) || errclass.Outage.Has(r.Refused)
}

// Delay returns the backoff after so many failed attempts. If the user's function panics, Delay logs that, and
// returns the delay of a repeat.
func (p Policy) Delay(failures int) (delay time.Duration) {
	if p.Backoff == nil {
		return 0
	}
	if p.MaxAttempts <= 0 {
		failures = min(failures, DefaultMaxAttempts)
	}
	err := callback.Logged(p.Log, "WithBackoff", func() error {
		delay = clampDelay(p.Backoff(failures))
		return nil
	})
	if err != nil {
		return RepeatDelay(failures)
	}
	return delay
}

// RepeatDelay returns the pause before a repeat that follows so many others.
func RepeatDelay(repeats int) time.Duration { return repeatPauses.Delay(repeats) }

func clampDelay(d time.Duration) time.Duration { return min(max(d, 0), delayMax) }
