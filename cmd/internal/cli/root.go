package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/admin"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/kv"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/recipes"
	"github.com/latchkey-go/latchkey/cmd/internal/daemon"
)

const rootLong = `Latchkey: locks, elections, queues, topics and barriers on a small replicated server.

The server speaks the etcd v3 API; the client commands work on etcd too.

Exit codes: 0 done, 1 failed, 2 invalid command line, 3 the outcome is unknown because the response was lost, 129, 130,
131 and 143 interrupted, 141 stdout has no reader. Commands write results to stdout and errors to stderr.`

const rootExample = `  latchkey server
  latchkey put greeting hello
  latchkey get greeting
  latchkey watch config --recursive
  latchkey lock jobs/nightly --once-per=24h -- ./nightly.sh
  latchkey status --endpoints=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379`

func newRoot(a *cmdutil.App) *cobra.Command {
	root := &cobra.Command{
		Use:           "latchkey",
		Short:         "locks, elections, queues, topics and barriers on a small replicated server",
		Long:          rootLong,
		Example:       rootExample,
		SilenceErrors: true, // run reports them, in one line
		SilenceUsage:  true,
		PersistentPreRunE: func(c *cobra.Command, args []string) error {
			if err := cmdutil.CheckFlags(strings.TrimPrefix(c.CommandPath(), "latchkey "), c.Flags()); err != nil {
				return err
			}
			if err := cmdutil.CheckArgs(c, args); err != nil {
				return err
			}
			if err := a.CheckGlobals(); err != nil {
				return err
			}
			return a.CompleteLogin(c)
		},
		Args: cobra.ArbitraryArgs, // RunGroup refuses them
		RunE: cmdutil.RunGroup,
	}
	root.SetIn(a.In)
	root.SetOut(a.Out)
	root.SetErr(a.ErrOut)
	root.SetFlagErrorFunc(cmdutil.FlagError)
	root.AddCommand(slices.Concat(daemon.Commands(a), kv.Commands(a), recipes.Commands(a), admin.Commands(a))...)
	groupCommands(root)
	cmdutil.AcceptScriptNumbers(root)
	recipes.AddCompletion(a, root)
	return root
}
