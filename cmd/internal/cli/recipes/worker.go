package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/push"
	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// workerLong is part of the help of queue work and topic work.
const workerLong = `The command's exit code decides:
  0    it is done
  65   it cannot be done: it goes to the dead letters at once (EX_DATAERR)
  75   not now: it is tried again after --snooze, which does not count as a failure (EX_TEMPFAIL)
  else it has failed, and is tried again later, up to --attempts times; then it goes to the dead letters

A slow reader of the standard output slows the commands. If that output cannot be written, the worker drains as after a
signal, and exits with 141 if the reader has gone, or else with 1. If a command exits with 0 but a write of its output
has failed, its job or message goes to the dead letters; a redrive runs the command again.
Standard error that cannot be written is dropped.

On SIGINT, SIGTERM, SIGHUP and SIGQUIT the worker starts nothing more and waits for the commands that run, for --drain
at most, or until another such signal comes at least a second later. A command that is stopped then, or that dies of
the same signal, uses no attempt.`

// defaultDrain is how long running work may continue after a stop signal. With the default grace it ends within the
// 30 s that Kubernetes allows.
const defaultDrain = 20 * time.Second

// overdueAfter is how long a task without a timeout runs before it is reported. Its queue or group can count as stalled
// from then on.
const overdueAfter = 5 * time.Minute

const pushLong = `With --url instead of a command, each one is posted to that URL as a CloudEvent in binary mode. The response decides:
  2xx                           it is done
  422                           it goes to the dead letters at once
  429 or 503 with Retry-After   it is tried again then, which does not count as a failure
  else                          it has failed, with the start of the response as its error
While the URL refuses connections, no attempts are used and other workers get the work. Retry-After, or three broken
connections in a row, pause the whole worker; then one request goes first. Redirects and proxies are not used.
A user and password in the URL are sent as basic authentication.`

const urlUsage = "post to this `URL` instead of running a command; - reads it from standard input"

// errDrained is the cause when a worker that is leaving stops a command or request.
var errDrained = errors.New("the worker is shutting down")

// workerFlags are the flags that queue work and topic work share.
type workerFlags struct {
	url                        string
	concurrency, attempts      int
	ttl, timeout, grace, drain time.Duration
	snooze                     time.Duration
}

// workerArgs checks that the names are followed by a command, or that there is a URL.
func workerArgs(names int, what string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		dash, url := c.ArgsLenAtDash(), c.Flags().Changed("url")
		if url && (len(args) != names || dash >= 0) || !url && (dash != names || len(args) == names) {
			return cmdutil.UsageErrorf("%s takes %s, and either --url or a command after --: %s", c.CommandPath(), what, c.UseLine())
		}
		for _, name := range []string{"grace", "snooze"} {
			if url && c.Flags().Changed(name) {
				return cmdutil.UsageErrorf("--%s applies to a command, and has no effect with --url", name)
			}
		}
		return nil
	}
}

// task is a job or a message.
type task struct {
	push.Event
	variables []string // a command's environment
}

// name returns what other commands take to find the task.
func (t task) name() string { return cmp.Or(t.Offset, t.ID) }

// recipe is how a queue or a group is told what becomes of a task.
type recipe struct {
	noun       string
	errTimeout error
	snooze     func(time.Duration) error
	discard    func(error) error
	// errCanceled is the cause of a handler's context when a user has removed its task; nil if the recipe has no such call.
	errCanceled error
	// cancelGivesBack says that the recipe cancels a handler only to give its task back, as after its drain.
	cancelGivesBack bool
}

// worker passes the tasks of a queue or group to a command or a URL. Only its breaker changes after work has made it.
type worker struct {
	recipe
	client   *client.Client
	timeout  time.Duration // for a task without one of its own; 0 for no limit
	tempFail time.Duration // the delay after exitTempFail
	stopping stopTime      // zero with a URL, which selects the client's default
	errOut   io.Writer
	// It has either a command and its output, or an endpoint.
	command  *workerCommand
	output   *workerOutput
	endpoint *push.Endpoint

	breaker push.Breaker
}

// work calls run with a worker for the command, or for the URL if argv is empty. It checks those first, so that a typo
// fails no job. The context of run also ends when the output of commands cannot be written.
func (a *app) work(ctx context.Context, r recipe, flags workerFlags, argv []string, run func(context.Context, *worker) error) (err error) {
	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	w := &worker{recipe: r, timeout: flags.timeout, tempFail: flags.snooze, errOut: a.Notes()}
	if len(argv) == 0 {
		if flags.url, err = a.TextValue(ctx, "--url", flags.url); err != nil {
			return err
		}
		if w.endpoint, err = push.New(cmdutil.CleanValue(flags.url)); err != nil {
			return cmdutil.UsageErrorf("--url %w", err) // without the value, which may have a password
		}
		if a.Dial != nil {
			w.endpoint.SetDial(a.Dial)
		}
		defer w.endpoint.Close()
	} else {
		if err := child.Check(argv[0]); err != nil {
			return cannotRun(err)
		}
		if err := checkLeasedCommands(); err != nil {
			return err
		}
		w.command = &workerCommand{app: a.App, argv: argv, grace: flags.grace}
		w.output = &workerOutput{app: a.App, relay: a.Relay(), noun: r.noun, stop: stop}
		defer a.OnReaderGone(func() { stop(errReaderGone) })()
		w.stopping = newStopTime(flags.ttl, flags.grace)
		defer w.command.supervisor.Close()
	}
	log := loglimit.Exempt(a.Warnings().Handler())
	w.client, err = a.ConnectAs(client.Config{SessionTTL: flags.ttl, SessionStopTime: w.stopping.total(), Logger: log})
	if err != nil {
		return err
	}
	err = run(working, w)
	if cerr := w.client.Close(); cerr != nil {
		a.Notef("%s", cmdutil.MessageOf(cerr))
	}
	if w.output != nil {
		err = w.output.finish(working, err)
	}
	return a.workerExit(ctx, err)
}

// workerExit returns what a worker that has ended with err exits with. A signal counts before a lost reader, which the
// same signal may have ended.
func (a *app) workerExit(ctx context.Context, err error) error {
	interrupt, signaled := cmdutil.SignalOf(ctx)
	switch {
	case signaled && isOrderlyEnd(err):
		return cmdutil.ExitCode{Code: interrupt.Code()}
	case errors.Is(err, errReaderGone):
		return cmdutil.ExitCode{Code: cmdutil.Interrupted{Signal: syscall.SIGPIPE}.Code()}
	case errors.Is(err, errMaxReached):
		return nil
	}
	return a.Explain(err)
}

// isOrderlyEnd reports whether err says only that a worker was told to stop.
func isOrderlyEnd(err error) bool {
	return err == nil || errors.Is(err, context.Canceled) || errors.Is(err, errMaxReached) || errors.Is(err, errNoOutput)
}

// membership is one stay of a worker on its queue or in its group.
type membership struct {
	ctx   context.Context // ends when the worker leaves
	leave context.CancelCauseFunc
}

// serve calls join, which works on the queue or in the group until the membership ends. A worker whose handler is down or
// needs a pause, or whose output has stalled, leaves, so that it holds no jobs or partitions, and joins again afterwards.
func (w *worker) serve(ctx context.Context, join func(membership) error) error {
	for again := true; again; {
		joined, leave := context.WithCancelCause(ctx)
		err := join(membership{joined, leave})
		leave(nil)
		cause := context.Cause(joined)
		pause, paused := errors.AsType[*push.Pause](cause)
		switch {
		case errors.Is(cause, errCannotRun):
			return cause
		case err != nil && !errors.Is(err, context.Canceled):
			return err
		case paused:
			again = w.awaitPause(ctx, pause)
		case errors.Is(cause, push.ErrUnreachable):
			again = w.awaitHandler(ctx, cause)
		case errors.Is(cause, errOutputStalled):
			again = w.output.relay.Wait() && ctx.Err() == nil
		default:
			return err
		}
	}
	return nil
}

// attempt passes on a task, and returns the result for the recipe. ctx is the handler's context or derived from it.
func (w *worker) attempt(ctx, handler context.Context, joined membership, t task) error {
	stderr, err := w.call(ctx, handler, joined, t)
	code, status := cmdutil.CodeOf(err), new(push.StatusError)
	errors.As(err, &status)
	snooze := func(d time.Duration) error { return fmt.Errorf("%w: %w", err, w.snooze(d)) }
	deferral, deferred := errors.AsType[*push.DeferredError](err)
	switch {
	case err == nil:
		return nil
	case deferred:
		return snooze(time.Until(deferral.Until))
	case errors.Is(err, errCannotRun), errors.Is(err, push.ErrUnreachable):
		joined.leave(err)
		return snooze(0)
	case errors.Is(err, push.ErrNotSent), errors.Is(err, push.ErrOutage), errors.Is(err, errNoOutput):
		return snooze(0)
	case errors.Is(err, errDrained), errors.Is(err, child.ErrHurried), stoppedByOutage(err):
		noteRepeat(w.errOut, w.noun, t, err)
		return snooze(0)
	case w.cancelGivesBack && errors.Is(handler.Err(), context.Canceled) && errors.Is(err, context.Cause(handler)):
		noteRepeat(w.errOut, w.noun, t, err)
		return err
	case w.errCanceled != nil && errors.Is(context.Cause(handler), w.errCanceled):
		fmt.Fprintf(w.errOut, "latchkey: %s %s was canceled, replaced or buried\n", w.noun, t.name())
		return err
	case status.RetryAfter > 0:
		return snooze(status.RetryAfter)
	case code == exitTempFail:
		return snooze(w.tempFail)
	}
	fmt.Fprintf(w.errOut, "latchkey: %s %s failed in attempt %d: %s\n", w.noun, t.name(), t.Attempt, cmdutil.MessageOf(err))
	if stderr != "" { // which is not in that line, because it was passed on
		err = fmt.Errorf("%w: %s", err, stderr)
	}
	if code == exitDataErr || status.Code == http.StatusUnprocessableEntity || errors.Is(err, errOutputLost) {
		return w.discard(err)
	}
	return err
}

// noteRepeat reports a task that was stopped and has not failed.
func noteRepeat(errOut io.Writer, noun string, t task, cause error) {
	fmt.Fprintf(errOut, "latchkey: %s %s will be run again, without using an attempt: %s\n", noun, t.name(), cmdutil.MessageOf(cause))
}

// call runs the command or makes the request.
func (w *worker) call(ctx, handler context.Context, joined membership, t task) (stderr string, err error) {
	if w.endpoint != nil {
		return "", w.post(ctx, handler, joined, t)
	}
	ctx, cancel := w.withTimeout(ctx, handler, t)
	defer cancel()
	session, err := w.client.Session(ctx)
	if err != nil {
		return "", err
	}
	lease := &handlerLease{sessionLease: sessionLease{session: session, kill: w.stopping.kill}, grace: w.stopping.grace, handler: handler}
	err = w.output.run(ctx, joined, t, func(out *cmdutil.RelayPipe) (result error) {
		stderr, result = w.command.run(ctx, lease, t, out)
		return result
	})
	return stderr, err
}

// withTimeout applies the worker's timeout, unless the task has its own. The recipe's option would leave a command only
// the stop time for its grace. A task without any timeout is reported when it is overdue.
func (w *worker) withTimeout(ctx, handler context.Context, t task) (context.Context, context.CancelFunc) {
	if _, own := handler.Deadline(); own {
		return ctx, func() {}
	}
	if w.timeout <= 0 {
		overdue := time.AfterFunc(overdueAfter, func() { w.noteOverdue(t) })
		return ctx, func() { overdue.Stop() }
	}
	return context.WithTimeoutCause(ctx, w.timeout, fmt.Errorf("%w after %v", w.errTimeout, w.timeout))
}

func (w *worker) noteOverdue(t task) {
	fmt.Fprintf(w.errOut, "latchkey: %s %s is still running after %v, and has no timeout; "+
		"set --job-timeout for a queue, or --handler-timeout for a topic\n", w.noun, t.name(), overdueAfter)
}
