package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/election"
)

const electLong = `Campaign in an election, run a command while leading, and resign when it ends.

The command is stopped if the leader's key is deleted, if its lease is about to expire because no member can be reached,
and when it is asked to step down, by step-down or by a candidate that preempts. A leader that is asked to step down
leads until the command has ended. SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are passed on to the command.

` + stoppingLong + `

Everybody sees the leader's VALUE; - reads it from standard input. The command finds the fencing token of its term in
LATCHKEY_ELECTION_TERM, which grows from leader to leader, and the key in LATCHKEY_ELECTION_KEY. etcdctl elect and
concurrency.Election take part.

Exit codes: the command's own, or 128 plus the number of the signal that ended it, and
  124  --wait expired; the error names the leader or the outage
  125  the campaign failed, or the leadership ended before the command did
  126  the command cannot be executed
  127  there is no such command
  2    invalid command line`

// errLed is what a command returns that was stopped as it may lead no more.
var errLed = errors.New("the leadership ended while the command ran")

// electOptions are the flags of the elect command.
type electOptions struct {
	ttl, grace, wait time.Duration
	bounded          bool // wait was given
	again            bool
	listen           bool
	identity         string
	priority         int
	preempt          bool
}

func newElectCommand(a *app) *cobra.Command {
	var o electOptions
	c := &cobra.Command{
		Use:   "elect NAME VALUE [flags] -- COMMAND [ARGS]",
		Short: "run a command while leading",
		Long:  electLong,
		Example: `  latchkey elect svc/leader 10.0.0.7:8080 -- ./serve
  latchkey elect svc/leader node-1 --again --identity=node-1 --priority=5 --preempt -- ./serve
  latchkey elect observe svc/leader
  latchkey elect list svc/leader
  latchkey elect step-down svc/leader --to=node-2 --reason=upgrade`,
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case o.listen && len(args) == 1:
				return cmdutil.RefuseFlags(c.Flags(), "with --listen", "wait", "again", "identity", "priority", "preempt", "ttl", "grace")
			case o.listen:
				return cmdutil.UsageErrorf("--listen takes only a name, and runs no command: latchkey elect --listen NAME")
			case c.ArgsLenAtDash() != 2 || len(args) < 3:
				return cmdutil.UsageErrorf("latchkey elect takes a name, a value, and a command after --: latchkey elect NAME VALUE -- COMMAND [ARGS]")
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			if o.listen {
				return a.observeElection(c.Context(), args[0], false)
			}
			o.bounded = c.Flags().Changed("wait")
			value, err := a.Value(c.Context(), args[1])
			if err != nil {
				return err
			}
			return a.runElected(c.Context(), args[0], string(value), args[2:], o)
		},
	}
	f := c.Flags()
	f.DurationVar(&o.wait, "wait", 0, "how long to wait for the leadership at most; with 0, lead only if it is vacant (no limit)")
	f.BoolVar(&o.again, "again", false, "when the leadership ends before the command, campaign and run it again")
	f.StringVar(&o.identity, "identity", "", "name of the candidate; a restart leads again at once, beside a predecessor that is only cut off")
	f.IntVar(&o.priority, "priority", 0, "candidates with a higher priority lead next")
	f.BoolVar(&o.preempt, "preempt", false, "ask a leader of lower priority to step down")
	cmdutil.TTLVar(f, &o.ttl, defaultLockTTL, "how long others wait for the leadership after this command was cut off")
	f.DurationVar(&o.grace, "grace", child.DefaultGrace, "time between SIGTERM and SIGKILL when the leadership ends")
	f.BoolVarP(&o.listen, "listen", "l", false, "print who leads, as observe does (etcdctl's flag)")
	a.AddGlobals(c)
	c.AddCommand(newElectObserve(a), newElectList(a), newElectStepDown(a))
	return c
}

// runElected leads around the command. It returns an ExitCode for all but success.
func (a *app) runElected(ctx context.Context, name, value string, argv []string, o electOptions) (err error) {
	if err := checkLeasedCommands(); err != nil {
		return err
	}
	stopping := newStopTime(o.ttl, o.grace)
	c, err := a.ConnectAs(client.Config{SessionTTL: o.ttl, SessionStopTime: stopping.total(), Logger: a.Outages()})
	if err != nil {
		return err
	}
	defer func() {
		if cerr := c.Close(); cerr != nil {
			a.Notef("%s", cmdutil.MessageOf(cerr))
		}
	}()
	if err := a.Reach(ctx, c); err != nil {
		return a.electedCode(ctx, err, cmdutil.ExitFailed, nil)
	}
	opts := []election.Option{election.WithIdentity(o.identity), election.WithPriority(o.priority)}
	if o.preempt {
		opts = append(opts, election.WithPreempt())
	}
	run, stopRun := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stopRun(nil)
	var supervisor child.Supervisor
	defer supervisor.Close()
	line := a.standInLine(ctx, c, name, stopRun, o)
	defer func() { line() }()
	if run.Err() != nil {
		return a.electedCode(ctx, context.Cause(run), cmdutil.ExitFailed, nil)
	}
	code, failed := cmdutil.ExitFailed, error(nil)
	crashed := false
	err = election.New[string](c, name, opts...).Run(run, value, func(work context.Context, l *election.Leadership[string]) error {
		if !line() {
			return election.ErrStop // it was left just before
		}
		g := child.NewCommand(a.App, argv,
			"LATCHKEY_ELECTION_TERM="+strconv.FormatUint(uint64(l.Term()), 10), "LATCHKEY_ELECTION_KEY="+l.Key())
		g.Grace = o.grace
		g.Lost = errLed
		g.Supervisor = &supervisor
		code, failed = runLeased(ctx, work, c, stopping, g)
		lost := work.Err() != nil || errors.Is(failed, errLed)
		crashed = !lost && a.failedByItself(ctx, code)
		if !o.again || !lost || ctx.Err() != nil {
			return election.ErrStop
		}
		a.Notef("%s; campaigning again", cmdutil.MessageOf(failed))
		line = a.standInLine(ctx, c, name, stopRun, o)
		return nil
	})
	if crashed {
		a.recordFailure(ctx, c, lastfailure.Election, name, code)
	}
	return a.electedCode(ctx, err, code, failed)
}

// standInLine makes a signal, and the end of the time to wait, end the campaign.
// Once the returned function is called, they do not; it returns false when they
// have.
func (a *app) standInLine(ctx context.Context, c *client.Client, name string, leave context.CancelCauseFunc, o electOptions) (leads func() bool) {
	stopSignal := context.AfterFunc(ctx, func() { leave(context.Cause(ctx)) })
	stopTimer := func() bool { return true }
	if o.bounded {
		obstacle := func(ctx context.Context) error { return otherLeader(ctx, c, name, o.identity) }
		stopTimer = a.limitWait(o.wait, obstacle).start(ctx, leave)
	}
	return func() bool {
		signal, timer := stopSignal(), stopTimer()
		return signal && timer
	}
}

// errHandingOver is why an election that has candidates has no leader.
const errHandingOver = blockedError("a handover is in progress")

// otherLeader returns a blockedError if another client leads or is about to yield in a handover, unless a candidate with the
// identity would replace it.
func otherLeader(ctx context.Context, c *client.Client, name, identity string) error {
	session, err := c.Session(ctx)
	if err != nil {
		return err
	}
	candidates, err := election.New[[]byte](c, name).Candidates(ctx)
	if err != nil || len(candidates) == 0 {
		return err
	}
	switch first := candidates[0]; {
	case first.Lease == session.ID() || first.ID == identity:
		return nil
	case first.Leads:
		return blockedf("%q leads election %q with the value %.80q", first.ID, name, first.Proposal)
	default:
		return fmt.Errorf("%w in election %q, and waits for the candidate %q to yield", errHandingOver, name, first.ID)
	}
}

// electedCode makes the exit code of an election: err is how it ended, code and
// failed how the command did.
func (a *app) electedCode(ctx context.Context, err error, code int, failed error) error {
	if errors.Is(err, client.ErrUncertain) && !errors.Is(err, errWaited) {
		// The command is gone, so nothing is lost if the resignation fails: the
		// leadership ends by itself after the time to live.
		a.Notef("%s", cmdutil.MessageOf(err))
		err = nil
	}
	if err != nil {
		if i, ok := cmdutil.SignalOf(ctx); ok {
			return cmdutil.ExitCode{Code: i.Code()}
		}
		if err = explainExpiry(err); errors.Is(err, errWaited) {
			return cmdutil.ExitCode{Code: cmdutil.ExitNotAcquired, Err: a.Explain(err)}
		}
		return cmdutil.ExitCode{Code: cmdutil.ExitFailed, Err: a.Explain(err)}
	}
	if i, ok := cmdutil.SignalOf(ctx); ok && code == cmdutil.ExitFailed && failed == nil {
		return cmdutil.ExitCode{Code: i.Code()} // it came when we were just elected
	}
	if code == cmdutil.ExitOK && failed == nil {
		return nil
	}
	return cmdutil.ExitCode{Code: code, Err: failed}
}
