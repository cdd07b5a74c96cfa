package recipes

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
)

// failedByItself reports whether a command's exit code is a failure that no signal to this process explains.
func (a *app) failedByItself(ctx context.Context, code int) bool {
	return code != cmdutil.ExitOK && ctx.Err() == nil && !a.Signals.Stopping(child.SignalOfCode(code))
}

// recordFailure tells monitors that the command of a leader or an instance has failed.
func (a *app) recordFailure(ctx context.Context, c *client.Client, kind lastfailure.Kind, name string, code int) {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout())
	defer cancel()
	cause := fmt.Errorf("the command has exited with code %d", code)
	if err := lastfailure.Store(ctx, c, kind, name, cause); err != nil {
		a.Notef("cannot store the command's failure, so the console may miss it: %s", cmdutil.MessageOf(err))
	}
}
