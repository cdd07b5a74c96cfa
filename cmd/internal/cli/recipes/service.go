package recipes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/discovery"
)

const (
	defaultServiceTTL   = 10 * time.Second
	defaultServiceDrain = 5 * time.Second
	defaultServiceCheck = 2 * time.Second
)

const registerLong = `Register an instance of a service, and keep it registered while a command runs, or until this one is interrupted.

The registration comes back by itself after a loss of the connection, of the lease or of the key. If this command is
cut off, watchers see the instance as lost within one time to live. With --check, the instance is registered only
while ADDR, which must then be HOST:PORT, accepts connections; standard error says why it does not.

At SIGINT, SIGTERM, SIGQUIT, and when the instance is drained (latchkey service drain), watchers are told first;
after the time of --drain the command gets the signal, or SIGTERM. The instance is taken out of the service when it has
ended. If another instance takes the id, the command is stopped, with SIGKILL after --grace. SIGHUP, SIGUSR1 and
SIGUSR2 go to the command's first process alone, without a drain, so a command that reloads stays up. Without a
command, the id is printed, and SIGHUP drains too.

The command finds the id in LATCHKEY_SERVICE_ID. Clients of package recipes/discovery and of etcd's naming package find
the instance.

Exit codes: the command's own, or 128 plus the number of the signal that ended it, and
  125  the instance could not be registered, or another one has taken its id
  126  the command cannot be executed
  127  there is no such command
  2    invalid command line`

// registerOptions are the flags of service register.
type registerOptions struct {
	id, zone, version, meta string
	weight                  uint32
	ttl, drain, grace       time.Duration
	check, wait             bool
}

func newServiceCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "service",
		Short: "register services, and find them",
		Example: `  latchkey service register mail 10.0.0.1:8080 -- ./mail --listen=10.0.0.1:8080
  latchkey service list mail
  latchkey service watch mail --output=json
  latchkey service drain mail 7QZ2`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(a.serviceRegister(), a.serviceList(), a.serviceWatch(), a.serviceDrain())
	return c
}

func (a *app) serviceRegister() *cobra.Command {
	var o registerOptions
	c := &cobra.Command{
		Use:   "register NAME ADDR [flags] [-- COMMAND [ARGS]]",
		Short: "register an instance while a command runs",
		Long:  registerLong,
		Example: `  latchkey service register mail 10.0.0.1:8080 --check -- ./mail --listen=10.0.0.1:8080
  latchkey service register mail 10.0.0.1:8080 --zone=east --weight=3 --meta='{"shard":7}'`,
		Args: func(c *cobra.Command, args []string) error {
			dash := c.ArgsLenAtDash()
			if dash < 0 && len(args) != 2 || dash >= 0 && (dash != 2 || len(args) == 2) {
				return cmdutil.UsageErrorf("latchkey service register takes a name and an address: %s", c.UseLine())
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) (err error) {
			if o.check && !isHostPort(args[1]) {
				return cmdutil.UsageErrorf("--check connects to ADDR, so that must be HOST:PORT, not %q", args[1])
			}
			if o.meta, err = a.TextValue(c.Context(), "--meta", o.meta); err != nil {
				return err
			}
			if o.meta != "" && !json.Valid([]byte(o.meta)) {
				return cmdutil.UsageErrorf("--meta %.200s is not JSON", o.meta)
			}
			return a.runRegistered(c.Context(), args[0], args[1], args[2:], o)
		},
	}
	f := c.Flags()
	f.StringVar(&o.id, "id", "", "what the instance is called in the service (random)")
	f.StringVar(&o.zone, "zone", "", "where it runs, for clients that prefer their own zone")
	f.StringVar(&o.version, "app-version", "", "the version of the program, for information")
	f.StringVar(&o.meta, "meta", "", "metadata for its clients, as JSON; - reads it from standard input")
	f.Uint32Var(&o.weight, "weight", 1, "its share of the requests, relative to the others'")
	f.BoolVar(&o.check, "check", false, "register it only while ADDR accepts connections")
	f.BoolVar(&o.wait, "wait", false, "wait while another instance has the id")
	cmdutil.TTLVar(f, &o.ttl, defaultServiceTTL, "how long it stays registered after this command was cut off")
	f.DurationVar(&o.drain, "drain", defaultServiceDrain, "time between telling watchers and stopping the command")
	f.DurationVar(&o.grace, "grace", child.DefaultGrace, "time between SIGTERM and SIGKILL when the id is lost")
	return a.AddGlobals(c)
}

// instance makes the instance of the flags.
func (o registerOptions) instance(name, addr string) discovery.Instance[json.RawMessage] {
	in := discovery.Instance[json.RawMessage]{
		Service: name, ID: o.id, Addr: addr, Zone: o.zone, Version: o.version, Weight: o.weight,
	}
	if o.meta != "" {
		in.Meta = json.RawMessage(o.meta)
	}
	return in
}

func (o registerOptions) options(a *app, addr string) []discovery.RegisterOption {
	opts := []discovery.RegisterOption{discovery.WithDrainTimeout(o.drain)}
	if o.wait {
		opts = append(opts, discovery.WithWait())
	}
	if o.check {
		check := &portCheck{addr: addr, notef: a.Notef}
		opts = append(opts, discovery.WithHealth(discovery.Health{Every: defaultServiceCheck, Fall: checkFall, Check: check.run}))
	}
	return opts
}

// runRegistered keeps an instance registered while the command runs. It returns an
// ExitCode for all but success.
func (a *app) runRegistered(ctx context.Context, name, addr string, argv []string, o registerOptions) error {
	c, err := a.ConnectAs(client.Config{SessionTTL: o.ttl, Logger: a.Outages()})
	if err != nil {
		return err
	}
	defer func() {
		if cerr := c.Close(); cerr != nil {
			a.Notef("%s", cmdutil.MessageOf(cerr))
		}
	}()
	if err := a.Reach(ctx, c); err != nil {
		if i, ok := cmdutil.SignalOf(ctx); ok {
			return cmdutil.ExitCode{Code: i.Code()}
		}
		return cmdutil.ExitCode{Code: cmdutil.ExitFailed, Err: a.Explain(err)}
	}
	if o.id == "" {
		o.id = rand.Text()
	}
	k := newRegistrar(ctx)
	go k.keep(ctx, c, o.instance(name, addr), o.options(a, addr), o.drain, a.Timeout)
	code, err := cmdutil.ExitFailed, error(nil)
	if !o.check || len(argv) == 0 { // with --check, the command must listen before it is registered
		err = <-k.registered
	}
	failed := false
	if err == nil {
		code, err = a.runBeside(k, argv, o)
		stopped := k.stop.Err() != nil || k.held.Err() != nil
		failed = len(argv) > 0 && !stopped && a.failedByItself(ctx, code)
	}
	k.finish(failed)
	<-k.ended
	if failed && !k.drained {
		a.recordFailure(ctx, c, lastfailure.Service, name, code)
	}
	if k.err != nil {
		a.Notef("%s", cmdutil.MessageOf(k.err))
	}
	switch i, ok := cmdutil.SignalOf(ctx); {
	case code == cmdutil.ExitOK && err == nil:
		return nil
	case code == cmdutil.ExitFailed && ok:
		return cmdutil.ExitCode{Code: i.Code()} // what failed, failed because of the signal
	}
	return cmdutil.ExitCode{Code: code, Err: a.Explain(err)}
}

// runBeside runs the command, or waits without one, until it ends or is to.
func (a *app) runBeside(k *registrar, argv []string, o registerOptions) (int, error) {
	if len(argv) == 0 {
		if err := a.Print(cmdutil.Answer{
			Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, o.id) },
			JSON:   map[string]any{"id": o.id},
		}); err != nil {
			return cmdutil.ExitFailed, err
		}
		select {
		case <-k.stop.Done():
		case <-k.held.Done():
		}
		if lost := context.Cause(k.held); lost != nil {
			return cmdutil.ExitFailed, lost
		}
		if i, ok := cmdutil.SignalOf(k.stop); ok && !k.drained {
			return i.Code(), nil
		}
		return cmdutil.ExitOK, nil
	}
	g := child.NewCommand(a.App, argv, "LATCHKEY_SERVICE_ID="+o.id)
	g.Role = child.Drained
	g.Grace = o.grace
	code, err := g.Run(k.stop, k.held)
	if errors.Is(err, child.ErrLost) {
		err = context.Cause(k.held)
	}
	return code, err
}

// registrar keeps an instance registered beside a command.
type registrar struct {
	stop       context.Context // ends, because of a signal, when the command is to stop
	end        context.CancelCauseFunc
	held       context.Context // ends when the command may run no longer
	lose       context.CancelCauseFunc
	registered chan error    // gets one result
	finished   chan struct{} // closed when the command has ended
	ended      chan struct{} // closed when the instance is out of the service
	drained    bool          // an operator wanted it; readable once stop is done
	failed     bool          // the command has failed by itself; readable once finished is closed
	err        error         // of taking it out; readable once ended is closed
}

func newRegistrar(ctx context.Context) *registrar {
	k := &registrar{registered: make(chan error, 1), finished: make(chan struct{}), ended: make(chan struct{})}
	k.stop, k.end = context.WithCancelCause(context.WithoutCancel(ctx))
	k.held, k.lose = context.WithCancelCause(context.WithoutCancel(ctx))
	return k
}

// finish says that the command has ended, and whether it has failed by itself.
func (k *registrar) finish(failed bool) {
	k.failed = failed
	close(k.finished)
	k.end(nil)
}

// keep registers the instance, and takes it out when the command has ended.
func (k *registrar) keep(ctx context.Context, c *client.Client, in discovery.Instance[json.RawMessage],
	opts []discovery.RegisterOption, drainTime, timeout time.Duration,
) {
	defer close(k.ended)
	defer k.lose(nil)
	registering, cancel := ctxjoin.WithCancelCause(ctx, k.stop)
	defer cancel(nil)
	r, err := discovery.Register(registering, c, in, opts...)
	k.registered <- err
	if err != nil {
		if i, ok := cmdutil.SignalOf(ctx); ok {
			k.end(i)
		} else {
			k.lose(err)
		}
		<-k.finished
		return
	}
	drain := func() {
		bounded, cancel := context.WithTimeout(k.stop, timeout+drainTime)
		defer cancel()
		_ = r.Drain(bounded) // watchers that cannot be told find out when the key is gone
	}
	var why error = cmdutil.Interrupted{Signal: syscall.SIGTERM}
	crashed := false
	select {
	case <-k.finished:
		crashed = k.failed && ctx.Err() == nil
	case <-r.Context().Done():
		k.lose(context.Cause(r.Context()))
		why = nil // the loss sends the command its SIGTERM
	case <-ctx.Done():
		why, _ = cmdutil.SignalOf(ctx)
		drain()
	case <-r.Draining():
		k.drained = true
		drain()
	}
	k.end(why)
	<-k.finished
	closing, cancelClosing := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancelClosing()
	if crashed && revokeSession(closing, c) == nil {
		_ = r.Close(closing) // keeps the instance from coming back; it may report the lost session
		return
	}
	if err := r.Close(closing); !errors.Is(context.Cause(r.Context()), discovery.ErrDuplicateID) {
		k.err = err
	}
}

// revokeSession deletes the keys of the client's session, so that watchers see its instance as lost. Unlike Session.Close, it
// does not tell the registration, which would register again at once.
func revokeSession(ctx context.Context, c *client.Client) error {
	s, err := c.Session(ctx)
	if err != nil {
		return err
	}
	return c.Revoke(ctx, s.ID())
}

func (a *app) serviceList() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "list [NAME]",
		Short: "print the services, or the instances of one",
		Long: `Print the instances of a service as they are registered now: id, address and state, a line each. Without a name, print
the names of the services that have instances.`,
		Example: "  latchkey service list\n  latchkey service list mail --output=table",
		Args:    cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				if len(args) == 0 {
					return a.printServices(c.Context(), cl)
				}
				s, err := discovery.List[json.RawMessage](c.Context(), cl, args[0])
				if err != nil {
					return err
				}
				for _, key := range s.Invalid {
					a.Notef("the value of key %q is not a service instance", key)
				}
				return a.Print(instancesAnswer(s.Instances))
			})
		},
	})
}

func (a *app) printServices(ctx context.Context, c *client.Client) error {
	names, err := discovery.Services(ctx, c, "")
	if err != nil {
		return err
	}
	t := &cmdutil.Table{Header: []string{"SERVICE"}}
	for _, name := range names {
		t.Add(name)
	}
	return a.Print(cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { cmdutil.WriteRows(w, t.Rows) },
		Table:  t,
		JSON:   map[string]any{"services": append([]string{}, names...)},
	})
}

func (a *app) serviceWatch() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "watch NAME",
		Short: "print how a service changes",
		Long: `Print the instances of a service, and then every change until the command is interrupted: joined, changed, left (after
it was drained), or lost. In JSON, one object to a line.`,
		Example: "  latchkey service watch mail --output=json",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithMember(c.Context(), func(cl *client.Client) error {
				defer a.EndWithReader()()
				for s, err := range discovery.Watch[json.RawMessage](c.Context(), cl, args[0]) {
					if err != nil {
						return err
					}
					if err := a.printChanges(s); err != nil {
						return err
					}
				}
				return nil
			})
		},
	})
}

func (a *app) serviceDrain() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "drain NAME ID",
		Short: "tell an instance to finish",
		Long: `Tell an instance to drain: clients send it nothing new from now on, and the instance learns that it is to finish. One
that was registered by latchkey service register ends.`,
		Example: "  latchkey service drain mail 7QZ2",
		Args:    cmdutil.Exactly("NAME", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				if err := discovery.Drain(c.Context(), cl, args[0], args[1]); err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: cmdutil.Lines("Instance %s drains", args[1]),
					JSON:   map[string]any{"service": args[0], "id": args[1], "state": discovery.Draining.String()},
				})
			})
		},
	})
}

// instanceJSON is an instance in JSON.
type instanceJSON struct {
	ID      string          `json:"id"`
	Addr    string          `json:"addr"`
	State   string          `json:"state"`
	Weight  uint32          `json:"weight"`
	Zone    string          `json:"zone,omitempty"`
	Version string          `json:"version,omitempty"`
	Meta    json.RawMessage `json:"meta,omitempty"`
}

func toInstanceJSON(in discovery.Instance[json.RawMessage]) instanceJSON {
	meta := in.Meta
	if string(meta) == "null" {
		meta = nil
	}
	return instanceJSON{in.ID, in.Addr, in.State.String(), in.Weight, in.Zone, in.Version, meta}
}

func instancesAnswer(instances []discovery.Instance[json.RawMessage]) cmdutil.Answer {
	all := make([]instanceJSON, 0, len(instances))
	t := &cmdutil.Table{Header: []string{"ID", "ADDRESS", "STATE", "WEIGHT", "ZONE", "VERSION", "META"}}
	for _, in := range instances {
		i := toInstanceJSON(in)
		all = append(all, i)
		t.Add(i.ID, i.Addr, i.State, strconv.FormatUint(uint64(i.Weight), 10), i.Zone, i.Version, string(i.Meta))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, i := range all {
				fmt.Fprintf(w, "%s, %s, %s\n", cmdutil.Printable(i.ID), cmdutil.Printable(i.Addr), cmdutil.Printable(fmt.Sprint(i.State)))
			}
		},
		Table: t,
		JSON:  map[string]any{"instances": all},
	}
}

// printChanges prints what is new in a snapshot.
func (a *app) printChanges(s discovery.Snapshot[json.RawMessage]) error {
	for _, c := range []struct {
		event     string
		instances []discovery.Instance[json.RawMessage]
	}{{"joined", s.Joined}, {"changed", s.Changed}, {"left", s.Left}, {"lost", s.Lost}} {
		for _, in := range c.instances {
			if err := a.Print(changeAnswer(c.event, in, s.Revision)); err != nil {
				return err
			}
		}
	}
	return nil
}

func changeAnswer(event string, in discovery.Instance[json.RawMessage], rev client.Revision) cmdutil.Answer {
	i := toInstanceJSON(in)
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, "%s, %s, %s, %s\n", event, cmdutil.Printable(i.ID), cmdutil.Printable(i.Addr), cmdutil.Printable(fmt.Sprint(i.State)))
		},
		JSON: struct {
			Event    string          `json:"event"`
			Revision client.Revision `json:"revision"`
			instanceJSON
		}{event, rev, i},
	}
}
