package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

// counterNextMax bounds the numbers that next prints at once.
const counterNextMax = 1_000_000

func newCounterCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "counter",
		Short: "numbers that many processes share",
		Long: `Numbers that many processes share. A counter is a key with a decimal number; one that does not exist is 0. Additions are
made exactly once, even if responses are lost. A NUMBER of - is read from standard input.`,
		Example: `  latchkey counter add orders
  latchkey counter add stock/4711 -- -3
  latchkey counter get orders
  latchkey counter set orders 0
  id=$(latchkey counter next invoice-ids)`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newCounterAdd(a), newCounterGet(a), newCounterSet(a), newCounterNext(a))
	return c
}

// readInt64 reads a number of the command line, or for "-" of the standard input.
func (a *app) readInt64(ctx context.Context, arg string) (int64, error) {
	arg, err := a.TextValue(ctx, "the number", arg)
	if err != nil {
		return 0, err
	}
	n, err := cmdutil.ParseInt(arg)
	if err != nil {
		return 0, cmdutil.UsageErrorf("%.60q is not a 64-bit integer, such as -3", arg)
	}
	return n, nil
}

// numberAnswer prints a number.
func numberAnswer(name string, n int64) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, n) },
		JSON:   map[string]any{"name": cmdutil.Text(name), "value": n},
	}
}

func newCounterAdd(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "add NAME [NUMBER]",
		Short: "add a number, exactly once, and print the sum",
		Long:  "Add a number, 1 if none is given, exactly once, and print the sum. A negative one goes after --.",
		Example: `  latchkey counter add orders
  latchkey counter add stock/4711 -- -3`,
		Args: cmdutil.Between(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			d := int64(1)
			if len(args) > 1 {
				var err error
				if d, err = a.readInt64(c.Context(), args[1]); err != nil {
					return err
				}
			}
			return a.WithClient(func(cl *client.Client) error {
				sum, err := counter.NewInt64(cl, args[0]).Add(c.Context(), d)
				if err != nil {
					return err
				}
				return a.Print(numberAnswer(args[0], sum))
			})
		},
	}
	return a.AddGlobals(c)
}

func newCounterGet(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "get NAME",
		Short:   "print a counter",
		Example: "  latchkey counter get orders",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				n, _, err := counter.NewInt64(cl, args[0]).Get(c.Context())
				if err != nil {
					return err
				}
				return a.Print(numberAnswer(args[0], n))
			})
		},
	})
}

func newCounterSet(a *app) *cobra.Command {
	var from int64
	c := &cobra.Command{
		Use:   "set NAME NUMBER",
		Short: "set a counter",
		Long: `Set a counter, and print what it is then. With --from it is only set if it is that number; otherwise the exit code is 1,
and nothing has changed.`,
		Example: `  latchkey counter set orders 0
  latchkey counter set state 2 --from=1`,
		Args: cmdutil.Exactly("NAME", "NUMBER"),
		RunE: func(c *cobra.Command, args []string) error {
			n, err := a.readInt64(c.Context(), args[1])
			if err != nil {
				return err
			}
			guarded := c.Flags().Changed("from")
			return a.WithClient(func(cl *client.Client) error {
				_, err := counter.NewInt64(cl, args[0]).Update(c.Context(), func(old int64) (int64, error) {
					if guarded && old != from {
						return 0, fmt.Errorf("it is %d, not %d", old, from)
					}
					return n, nil
				})
				if err != nil {
					return err
				}
				return a.Print(numberAnswer(args[0], n))
			})
		},
	}
	c.Flags().Int64Var(&from, "from", 0, "set it only if it has this value")
	return a.AddGlobals(c)
}

func newCounterNext(a *app) *cobra.Command {
	n := int64(1)
	c := &cobra.Command{
		Use:   "next NAME [flags] [-- COMMAND [ARGS]]",
		Short: "print numbers that no other caller gets",
		Long: `Print a unique number, or several, one to a line. NAME is a sequence: programs that use one of that name
get other numbers.

With a command, that is run instead, with the first and the last number in LATCHKEY_COUNTER_FIRST and
LATCHKEY_COUNTER_LAST, and its exit code is returned. The numbers cannot be lost, so nothing stops it.`,
		Example: `  latchkey counter next invoice-ids
  latchkey counter next invoice-ids --count=10
  latchkey counter next builds -- sh -c 'make release BUILD=$LATCHKEY_COUNTER_FIRST'`,
		Args: func(c *cobra.Command, args []string) error {
			if c.ArgsLenAtDash() < 1 {
				return cmdutil.Exactly("NAME")(c, args)
			}
			return commandBehindName("latchkey counter next NAME -- COMMAND [ARGS]")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if n > counterNextMax {
				return cmdutil.UsageErrorf("--count %d: at least 1, at most %d", n, counterNextMax)
			}
			var last int64
			err := a.WithClientAs(client.Config{Hooks: hooks.Set{Trouble: a.noteJump}}, func(cl *client.Client) error {
				ctx, cancel := context.WithTimeout(c.Context(), cl.RequestTimeout())
				defer cancel()
				first, err := counter.NewSequence(cl, args[0], n).Next(ctx) // reserves all n
				last = first + n - 1
				return err
			})
			switch {
			case err != nil:
				return err
			case len(args) > 1:
				return a.runNumbered(c.Context(), args[1:], last-n+1, last)
			}
			return a.Print(rangeAnswer(args[0], last-n+1, last))
		},
	}
	c.Flags().Int64Var(&n, "count", 1, "how many numbers")
	return a.AddGlobals(c)
}

// noteJump explains the large numbers of a sequence after a recovery.
func (a *app) noteJump(recipe hooks.Recipe, name string, result hooks.Result) {
	if recipe == hooks.Counter && errors.Is(result.Err, client.ErrClusterChanged) {
		a.Notef("sequence %q has jumped, so that no number repeats: the cluster was restored or forced", name)
	}
}

// runNumbered runs a command that has the numbers from first to last. It returns an ExitCode for all but success.
func (a *app) runNumbered(ctx context.Context, argv []string, first, last int64) error {
	g := child.NewCommand(a.App, argv, fmt.Sprint("LATCHKEY_COUNTER_FIRST=", first), fmt.Sprint("LATCHKEY_COUNTER_LAST=", last))
	if code, err := g.Run(ctx, context.Background()); code != cmdutil.ExitOK || err != nil {
		return cmdutil.ExitCode{Code: code, Err: err}
	}
	return nil
}

// rangeAnswer prints the numbers from first to last.
func rangeAnswer(name string, first, last int64) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for i := range last - first + 1 {
				fmt.Fprintln(w, first+i)
			}
		},
		JSON: map[string]any{"name": cmdutil.Text(name), "first": first, "last": last},
	}
}
