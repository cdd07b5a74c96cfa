package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

const barrierLong = `Make processes wait for each other.

A gate blocks all waiters from barrier hold until barrier open. barrier enter blocks a number of processes until all
have arrived, and again until all have finished.`

func newBarrierCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "barrier",
		Short: "make processes wait for each other",
		Long:  barrierLong,
		Example: `  latchkey barrier hold deploy/ready
  latchkey barrier wait deploy/ready --wait=10m && ./start.sh
  latchkey barrier open deploy/ready
  latchkey barrier enter jobs/import --count=3 -- ./import.sh`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newGateHold(a), newGateOpen(a), newGateWait(a), newBarrierEnter(a))
	return c
}

const holdLong = `Close a gate. It is a key, NAME, which etcd's recipe.Barrier understands.

The command fails while a running program holds the gate. It does not hold the gate after it has exited: the gate stays
closed, and another barrier hold or a program can take it over.`

func newGateHold(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "hold NAME",
		Short:   "close a gate",
		Long:    holdLong,
		Example: "  latchkey barrier hold deploy/ready",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withGate(c.Context(), args[0], "closed", (*barrier.Gate).Hold)
		},
	})
}

func newGateOpen(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "open NAME",
		Short:   "open a gate",
		Long:    "Open a gate for all who wait at it, whoever holds it. One that is open stays as it is.",
		Example: "  latchkey barrier open deploy/ready",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withGate(c.Context(), args[0], "open", (*barrier.Gate).Open)
		},
	})
}

func newGateWait(a *app) *cobra.Command {
	var wait time.Duration
	c := &cobra.Command{
		Use:     "wait NAME",
		Short:   "wait until a gate is open",
		Long:    `Wait until a gate is open. A gate that was never closed is open. The exit code is 124 if --wait expires first.`,
		Example: "  latchkey barrier wait deploy/ready --wait=10m",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			await := (*barrier.Gate).Wait
			if c.Flags().Changed("wait") {
				await = func(g *barrier.Gate, ctx context.Context) error { return a.awaitGate(ctx, g, wait) }
			}
			return a.waited(c.Context(), a.withGate(c.Context(), args[0], "open", await))
		},
	}
	c.Flags().DurationVar(&wait, "wait", 0, "how long to wait at most (no limit)")
	return a.AddGlobals(c)
}

// awaitGate waits until a gate is open, within --wait.
func (a *app) awaitGate(ctx context.Context, g *barrier.Gate, wait time.Duration) error {
	limit := a.limitWait(wait, func(ctx context.Context) error {
		closed, err := g.Closed(ctx)
		if closed {
			return blockedf("gate %q is closed: latchkey barrier open opens it", g.Name())
		}
		return err
	})
	_, err := awaitWithin(ctx, limit, func(ctx context.Context) (struct{}, error) { return struct{}{}, g.Wait(ctx) })
	return err
}

// waited gives the error of a wait the exit code that it should have.
func (a *app) waited(ctx context.Context, err error) error {
	if i, ok := cmdutil.SignalOf(ctx); ok && err != nil {
		return cmdutil.ExitCode{Code: i.Code()}
	}
	if errors.Is(err, errWaited) {
		return cmdutil.ExitCode{Code: cmdutil.ExitNotAcquired, Err: err}
	}
	return err
}

// withGate does something to a gate, and prints what it is then.
func (a *app) withGate(ctx context.Context, name, state string, do func(*barrier.Gate, context.Context) error) error {
	return a.WithMember(ctx, func(cl *client.Client) error {
		if err := do(barrier.NewGate(cl, name), ctx); err != nil {
			return err
		}
		return a.Print(cmdutil.Answer{
			Simple: cmdutil.Lines("gate %s is %s", name, state),
			JSON:   map[string]any{"name": cmdutil.Text(name), "closed": state == "closed"},
		})
	})
}

const enterLong = `Wait until --count processes have arrived, run a command, and wait until the commands of all have ended.

With --on-loss=break (the default) a process that dies, or whose command fails, breaks the barrier: the other commands
are stopped, and the other processes exit with 125 and the reason. With wait, another party takes its place if the
commands have not begun yet, and with shrink the others continue without it. All must use the same setting. A process
that stops waiting for the others to arrive, or is stopped after its command has succeeded, breaks nothing. The
commands start only when all processes have shown that they are alive. One that does not is replaced, and breaks
nothing.

` + stoppingLong + `

The command finds its number, from 0, in LATCHKEY_BARRIER_INDEX, how many there are in LATCHKEY_BARRIER_PARTIES, which
round it is in LATCHKEY_BARRIER_GENERATION, and a fencing token, the same for all of them and larger than in the rounds
before, in LATCHKEY_BARRIER_TOKEN. SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are passed on to it.

Exit codes: the command's own, or 128 plus the number of the signal that ended it, and
  124  --wait expired before all had arrived; the error names those who had
  125  the barrier broke, or this process was cut off
  126  the command cannot be executed
  127  there is no such command
  2    invalid command line`

// enterOptions are the flags of barrier enter.
type enterOptions struct {
	count            int
	onLoss, member   string
	ttl, grace, wait time.Duration
	bounded          bool // wait was given
}

// lossPolicies are what --on-loss takes.
var lossPolicies = map[string]barrier.LossPolicy{"break": barrier.Break, "wait": barrier.Wait, "shrink": barrier.Shrink}

// errBarrier is what is said when a command was stopped because of the barrier.
var errBarrier = errors.New("the barrier broke while the command ran")

func newBarrierEnter(a *app) *cobra.Command {
	var o enterOptions
	c := &cobra.Command{
		Use:   "enter NAME --count=N [flags] -- COMMAND [ARGS]",
		Short: "run a command when all have arrived, and wait until all have finished",
		Long:  enterLong,
		Example: `  latchkey barrier enter jobs/import --count=3 -- ./import.sh
  latchkey barrier enter jobs/import --count=3 --wait=10m --on-loss=shrink -- sh -c './job $LATCHKEY_BARRIER_INDEX'`,
		Args: commandBehindName("latchkey barrier enter NAME --count=N -- COMMAND [ARGS]"),
		RunE: func(c *cobra.Command, args []string) error {
			if o.count < 1 {
				return cmdutil.UsageErrorf("--count %d: give the number of processes", o.count)
			}
			if _, ok := lossPolicies[o.onLoss]; !ok {
				return cmdutil.UsageErrorf("--on-loss %q: choose break, wait or shrink", o.onLoss)
			}
			o.bounded = c.Flags().Changed("wait")
			return a.runInside(c.Context(), args[0], args[1:], o)
		},
	}
	f := c.Flags()
	f.IntVar(&o.count, "count", 0, "how many processes there are, 1 to 4096")
	f.DurationVar(&o.wait, "wait", 0, "how long to wait for the others at most; with 0, enter only as the last one (no limit)")
	f.StringVar(&o.onLoss, "on-loss", "break", "what happens when a process dies or its command fails: break, wait or shrink")
	f.StringVar(&o.member, "member", "", "name of this process, for others to see (host and process)")
	cmdutil.TTLVar(f, &o.ttl, defaultLockTTL, "how long it takes others to notice that this process was cut off")
	f.DurationVar(&o.grace, "grace", child.DefaultGrace, "time between SIGTERM and SIGKILL when the barrier breaks")
	return a.AddGlobals(c)
}

// runInside runs a command inside a barrier. It returns an ExitCode for all but success.
func (a *app) runInside(ctx context.Context, name string, argv []string, o enterOptions) (err error) {
	if err := checkLeasedCommands(); err != nil {
		return err
	}
	stopping := newStopTime(o.ttl, o.grace)
	c, err := a.ConnectAs(client.Config{SessionTTL: o.ttl, SessionStopTime: stopping.kill, Logger: a.Outages()})
	if err != nil {
		return err
	}
	defer closeClient(a.Notes(), c)
	var in *barrier.Inside
	if err = a.Reach(ctx, c); err == nil {
		in, err = a.enter(ctx, c, name, o)
	}
	if err != nil {
		if i, ok := cmdutil.SignalOf(ctx); ok {
			return cmdutil.ExitCode{Code: i.Code()}
		}
		if errors.Is(err, errWaited) {
			return cmdutil.ExitCode{Code: cmdutil.ExitNotAcquired, Err: a.Explain(err)}
		}
		return cmdutil.ExitCode{Code: cmdutil.ExitFailed, Err: a.Explain(err)}
	}
	var supervisor child.Supervisor
	defer supervisor.Close()
	at := in.Arrival()
	g := child.NewCommand(a.App, argv,
		"LATCHKEY_BARRIER_INDEX="+strconv.Itoa(at.Index), "LATCHKEY_BARRIER_PARTIES="+strconv.Itoa(at.Parties),
		"LATCHKEY_BARRIER_GENERATION="+strconv.FormatUint(at.Generation, 10),
		"LATCHKEY_BARRIER_TOKEN="+strconv.FormatUint(uint64(at.Token), 10))
	g.Grace = o.grace
	g.Lost = errBarrier
	g.Supervisor = &supervisor
	code, err := runWithOwnGrace(ctx, in.Context(), c, stopping, g)
	if child.IsExpiry(err) {
		// Leaving would tell the others that the command has finished. The end of the lease reports a loss.
		return cmdutil.ExitCode{Code: code, Err: err}
	}
	if code == cmdutil.ExitOK && err == nil {
		return a.leave(ctx, in)
	}
	if lossPolicies[o.onLoss] == barrier.Break {
		// If the failure cannot be written, the end of the session breaks the barrier.
		_ = in.Fail(context.WithoutCancel(ctx), cmp.Or(err, fmt.Errorf("its command exited with %d", code)))
	} else {
		_ = a.leave(ctx, in) // the command's failure is the result
	}
	return cmdutil.ExitCode{Code: code, Err: err}
}

// partiesMax is the limit of barrier.NewDouble.
const partiesMax = 4096

// enter enters within the bounds of o.
func (a *app) enter(ctx context.Context, c *client.Client, name string, o enterOptions) (*barrier.Inside, error) {
	d := barrier.NewDouble(c, name, o.count, barrier.WithOnLoss(lossPolicies[o.onLoss]), barrier.WithMember(o.member))
	if !o.bounded || o.count > partiesMax { // Enter refuses that count at once
		return d.Enter(ctx)
	}
	return awaitWithin(ctx, a.limitWait(o.wait, func(ctx context.Context) error { return barrierObstacle(ctx, c, name, o.count) }), d.Enter)
}

// partiesNamedMax limits the parties that an error names.
const partiesNamedMax = 10

// barrierObstacle returns what keeps this client out of a barrier for count parties now, whether it has joined or not.
func barrierObstacle(ctx context.Context, c *client.Client, name string, count int) error {
	session, err := c.Session(ctx)
	if err != nil {
		return err
	}
	info, err := barrier.Inspect(ctx, c, name)
	if err != nil && !errors.Is(err, barrier.ErrNotFound) {
		return err
	}
	if len(info.Participants) == 0 { // the next party replaces what an earlier round has left
		info = barrier.Info{Needed: count}
	}
	var others []string
	joined := false
	for _, p := range info.Participants {
		switch {
		case strings.HasPrefix(p.ID, layout.NumberedPrefix(int64(session.ID()))):
			joined = true
		case p.Arrived || info.Inside || info.Broken != "":
			others = append(others, strconv.Quote(cmp.Or(p.Name, p.ID)))
		}
	}
	arrived := len(others) + 1
	if len(others) > partiesNamedMax {
		others = append(others[:partiesNamedMax], fmt.Sprintf("%d more", len(others)-partiesNamedMax))
	}
	switch {
	case joined && (info.Inside || info.Broken != ""):
		return nil // Enter is about to return
	case info.Inside || info.Broken != "":
		return blockedf("barrier %q is in use by the previous round: %s", name, strings.Join(others, ", "))
	case arrived < info.Needed:
		return blockedf("barrier %q lacks %d of %d parties; arrived: %s",
			name, info.Needed-arrived, info.Needed, strings.Join(append(others, "this process"), ", "))
	}
	return nil
}

// leave waits until all have finished, and returns an ExitCode unless they have. After a signal it waits only for
// --timeout; this party has finished all the same.
func (a *app) leave(ctx context.Context, in *barrier.Inside) error {
	err := in.Leave(ctx)
	if i, ok := cmdutil.SignalOf(ctx); ok {
		leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.Timeout)
		defer cancel()
		err = in.Leave(leaving)
		if err != nil && leaving.Err() != nil {
			return cmdutil.ExitCode{Code: i.Code()}
		}
	}
	if err != nil {
		return cmdutil.ExitCode{Code: cmdutil.ExitFailed, Err: err}
	}
	return nil
}

// closeClient closes a client whose command is over.
func closeClient(errOut io.Writer, c *client.Client) {
	if err := c.Close(); err != nil {
		fmt.Fprintf(errOut, "latchkey: %s\n", cmdutil.MessageOf(err))
	}
}
