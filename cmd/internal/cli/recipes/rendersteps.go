package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// renderSteps runs the checks and reloads of render.
type renderSteps struct {
	app        *cmdutil.App
	supervisor child.Supervisor
	out        *cmdutil.Relay
}

// check runs the shell command script for a candidate, and stops it when ctx ends.
func (s *renderSteps) check(ctx context.Context, script, candidate string) error {
	script, err := checkScript(script, candidate)
	if err != nil {
		return err
	}
	var result error
	run := func(out *cmdutil.RelayPipe) { result = s.runCheck(ctx, script, candidate, out) }
	noteLoss := func(err error) { s.app.Notef("output of the check is lost: %v", err) }
	if _, err := s.out.Run(ctx, run, noteLoss); err != nil {
		return err
	}
	return result
}

func (s *renderSteps) runCheck(ctx context.Context, script, candidate string, out *cmdutil.RelayPipe) error {
	g := newTask(s.app, &s.supervisor, []string{"sh", "-c", script, "check", candidate})
	g.Out = out.File
	g.OutBlocked = out.Blocked
	g.ErrOut = s.app.Notes()
	code, err := g.Run(context.WithoutCancel(ctx), ctx)
	if err == nil && (code == cmdutil.ExitNotFound || code == cmdutil.ExitNotExecutable) { // as the shell reports it
		return fmt.Errorf("exit code %d %s", code, child.ScriptHint)
	}
	return stepError(code, err)
}

// reload runs a reload, and stops it when ctx ends, or defaultDrain later if a signal has ended ctx.
//
// It has the streams of this process, not a Relay, because a daemon that it starts keeps them after this process exits.
func (s *renderSteps) reload(ctx context.Context, argv []string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	allowed, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	defer context.AfterFunc(ctx, func() {
		if _, ok := cmdutil.SignalOf(ctx); ok {
			select {
			case <-time.After(defaultDrain):
			case <-allowed.Done():
			}
		}
		stop(context.Cause(ctx))
	})()
	return stepError(newTask(s.app, &s.supervisor, argv).Run(context.WithoutCancel(ctx), allowed))
}

// stepError returns the error of a command, for which any exit code but 0 is one.
func stepError(code int, err error) error {
	if err == nil && code != cmdutil.ExitOK {
		return fmt.Errorf("exit code %d", code)
	}
	return err
}
