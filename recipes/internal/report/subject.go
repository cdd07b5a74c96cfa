package report

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
)

// errorsStopped is the recovery of an operation that is retried.
const errorsStopped = "errors have stopped"

// Logger returns the logger of a recipe: own, or if that is nil, the client's. Its warnings and errors are limited by
// the rule of package loglimit, so names belong in With, and details in the record.
func Logger(c *client.Client, own *slog.Logger) *slog.Logger {
	log := client.Local[loglimit.Table](c).Limit(cmp.Or(own, c.Logger()))
	if c.Prefix() == "" || loglimit.IsExempt(log) {
		return log
	}
	return log.With("namespace", c.Prefix())
}

// Subject is a queue, a lock or another named thing of a client. Each of its methods feeds both the hooks and the log.
type Subject struct {
	Recipe *Recipe
	Client *client.Client
	Name   string
	// Log comes from [Logger], and has the attributes that name the subject.
	Log *slog.Logger

	guarded bool
}

// For returns a subject that uses the client's logger.
func (r *Recipe) For(c *client.Client, name string) Subject {
	return Subject{Recipe: r, Client: c, Name: name, Log: Logger(c, nil).With(cmp.Or(r.Attribute, string(r.Name)), name)}
}

// With returns the subject with further attributes that name it in the log.
func (s Subject) With(args ...any) Subject {
	s.Log = s.Log.With(args...)
	return s
}

// Guarded returns the subject with one change: a panic in the hook Trouble is logged, and the caller continues. It is for
// a goroutine of the recipe that others wait for.
func (s Subject) Guarded() Subject {
	s.guarded = true
	return s
}

// Trouble reports an error that the recipe works around, as [Subject.Trouble] does.
func (r *Recipe) Trouble(c *client.Client, name string, err error) {
	r.For(c, name).Trouble("operation failed and will be retried", err)
}

// Trouble reports an error that the recipe works around. It is a warning, unless it is routine or explained by another
// warning. message is a constant.
func (s Subject) Trouble(message string, err error, args ...any) {
	if s.expected(err) {
		s.Routine(message, err, args...)
		return
	}
	s.Warn(message, err, args...)
}

// expected reports whether err is part of a leader change, a compaction or a shutdown, or of an outage or a session's
// loss, which the client logs.
func (s Subject) expected(err error) bool {
	switch client.OutcomeOf(err) {
	case hooks.Uncertain, hooks.Closed, hooks.Canceled, hooks.SessionExpired, hooks.SessionRevoked:
		return true
	case hooks.Unavailable:
		return s.Client.Trouble() != nil || s.Client.Closed()
	}
	return errors.Is(err, client.ErrCompacted) || errors.Is(err, client.ErrLeaseNotFound) || s.Client.Closed()
}

// Warn is Trouble for an error that is always a warning, such as that of a user's function.
func (s Subject) Warn(message string, err error, args ...any) {
	s.Blocked(message, err, append(args, ErrorAttrs(err)...)...)
}

// WarnEssential is Warn for a record that is [loglimit.Essential].
func (s Subject) WarnEssential(message string, err error) {
	s.callTrouble(err)
	failure := loglimit.Failure{Message: message, Recovery: errorsStopped, Essential: true}
	loglimit.Fail(s.Log, failure, ErrorAttrs(err)...)
}

// Blocked is Warn for a message that already says what the error is.
func (s Subject) Blocked(message string, err error, args ...any) {
	s.callTrouble(err)
	loglimit.Fail(s.Log, loglimit.Failure{Message: message, Recovery: errorsStopped}, args...)
}

// Event is Warn for an error that is not reported again while it lasts, so that silence does not mean recovery.
func (s Subject) Event(message string, err error, args ...any) {
	s.callTrouble(err)
	s.Log.Warn(message, append(args, ErrorAttrs(err)...)...)
}

// Routine is Trouble for an error that healthy programs have too. It is logged at the level Debug.
func (s Subject) Routine(message string, err error, args ...any) {
	s.callTrouble(err)
	if s.Log.Enabled(context.Background(), slog.LevelDebug) {
		s.Log.Debug(message, append(args, "error", Text(err))...)
	}
}

func (s Subject) callTrouble(err error) {
	trouble := s.Client.Hooks().Trouble
	if trouble == nil {
		return
	}
	call := func() { trouble(s.Recipe.Name, s.Name, s.Recipe.result(err)) }
	if s.guarded {
		callback.Notify(s.Log, "Hooks.Trouble", call)
		return
	}
	call()
}

// Drop reports jobs or messages that were deleted unprocessed. log names their consumer. The hooks get no count of zero.
func Drop(set hooks.Set, log *slog.Logger, d hooks.Drop, message string, args ...any) {
	log.Warn(message, append([]any{"count", d.Count}, args...)...)
	if d.Count > 0 {
		set.Report(d)
	}
}
