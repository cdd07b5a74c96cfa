package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

func newLocksCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "locks",
		Short: "inspect locks, request their release, or break them",
		Example: `  latchkey locks list jobs/
  latchkey locks show jobs/nightly
  latchkey locks request-release jobs/nightly --reason="upgrade at noon" --wait
  latchkey locks break jobs/nightly`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(a.locksList(), a.locksShow(), a.locksWatch(), a.locksRequestRelease(), a.locksBreak())
	return c
}

func (a *app) locksList() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "list [PREFIX]",
		Short: "print the locks that are held",
		Long: `Print the names below PREFIX that are held, or all. They are found by the form of their keys, NAME/LEASE, which
elections have as well. Read-write locks and semaphores are not listed, and a note on standard error says so if there
may be any; locks show takes their names too.`,
		Example: "  latchkey locks list jobs/ --output=table",
		Args:    cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			prefix := ""
			if len(args) > 0 {
				prefix = args[0]
			}
			return a.WithClient(func(cl *client.Client) error {
				var infos []lock.Info
				for info, err := range lock.List(c.Context(), cl, prefix) {
					if err != nil {
						return err
					}
					infos = append(infos, info)
				}
				if hasSharedLocks(c.Context(), cl, prefix) {
					a.Notef("read-write locks and semaphores are not listed: see rwlock list NAME, semaphore list NAME, or the console")
				}
				return a.Print(locksAnswer(infos))
			})
		},
	})
}

// hasSharedLocks reports whether a prefix has a read-write lock or a semaphore, or its keys cannot be read.
func hasSharedLocks(ctx context.Context, c *client.Client, prefix string) bool {
	for name, err := range contendedNames(ctx, c, prefix, layout.RWLock, layout.Semaphore) {
		if name != "" || err != nil {
			return true
		}
	}
	return false
}

func (a *app) locksShow() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "show NAME",
		Short:   "print who holds a lock and who waits for it",
		Long:    "Print who holds a lock and since when, and who waits for it, in the order in which they will have it.",
		Example: "  latchkey locks show jobs/nightly --output=table",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				info, err := lock.Inspect(c.Context(), cl, args[0])
				if err != nil {
					return err
				}
				a.noteMore(info.More)
				return a.Print(lockAnswer(info))
			})
		},
	})
}

// noteMore tells the user if a lock has more keys than were read.
func (a *app) noteMore(more bool) {
	if more {
		a.Notef("there are too many keys below the name: only the oldest holders and waiters are shown")
	}
}

func (a *app) locksWatch() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "watch NAME",
		Short:   "print who holds a lock, and again when that changes",
		Long:    "Print a line for the holder of a lock and how many wait for it, now and after each change.",
		Example: "  latchkey locks watch jobs/nightly --output=json",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithMember(c.Context(), func(cl *client.Client) error {
				defer a.EndWithReader()()
				for info, err := range lock.Watch(c.Context(), cl, args[0]) {
					if err != nil {
						return err
					}
					answer := locksAnswer([]lock.Info{info})
					answer.Table, answer.JSON = nil, lockJSONOf(info)
					if err := a.Print(answer); err != nil {
						return err
					}
				}
				return nil
			})
		},
	})
}

func (a *app) locksRequestRelease() *cobra.Command {
	var r lock.Request
	var wait bool
	c := &cobra.Command{
		Use:   "request-release NAME",
		Short: "ask the holder of a lock to release it",
		Long: `Ask the holder of a lock to release it, or all holders of a read-write lock or a semaphore. Whether they do is up to
them; latchkey lock tells its user, and with --yield stops its command.`,
		Example: `  latchkey locks request-release jobs/nightly --reason="upgrade at noon" --wait`,
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error { return a.requestRelease(c.Context(), cl, args[0], r, wait) })
		},
	}
	c.Flags().StringVar(&r.By, "by", "", "who asks (host and process)")
	c.Flags().StringVar(&r.Reason, "reason", "", "why")
	c.Flags().BoolVar(&wait, "wait", false, "wait until the holders have released it")
	return a.AddGlobals(c)
}

func (a *app) requestRelease(ctx context.Context, cl *client.Client, name string, r lock.Request, wait bool) error {
	info, err := lock.Inspect(ctx, cl, name)
	if err != nil {
		return err
	}
	if err := lock.RequestRelease(ctx, cl, name, r); err != nil {
		return err
	}
	// If there are none, somebody came just in time to be asked.
	asked := make(map[fence.Token]bool)
	for _, holder := range info.Holders {
		asked[holder.Token] = true
		if err := a.Print(contenderAnswer(name, holder, "lock %s: %s (token %d) was asked to release it\n")); err != nil {
			return err
		}
	}
	if !wait || len(asked) == 0 {
		return nil
	}
	for info, err := range lock.Watch(ctx, cl, name) {
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(info.Holders, func(c lock.Contender) bool { return asked[c.Token] }) {
			break
		}
	}
	return nil
}

func (a *app) locksBreak() *cobra.Command {
	var token uint64
	var now bool
	c := &cobra.Command{
		Use:   "break NAME",
		Short: "take a lock away from its holder",
		Long: `Take a lock away from its holder, or from the waiter with the token, and return when its key is gone. The holder is
notified. The next holder starts when it has released the lock, or after its own stop time: 2 s for a program by
default, and --grace under latchkey lock. --timeout does not limit that wait, and interrupting it does not undo the
break.

With --now, the next holder starts at once, and may run beside the old one. Ask first: latchkey locks request-release.`,
		Example: `  latchkey locks break jobs/nightly
  latchkey locks break jobs/nightly --token=4711
  latchkey locks break jobs/nightly --now`,
		Args: cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClientAs(client.Config{Logger: a.Outages()}, func(cl *client.Client) error {
				victim, err := contenderWith(c.Context(), cl, args[0], fence.Token(token))
				if err != nil {
					return err
				}
				var opts []lock.BreakOption
				if now {
					opts = append(opts, lock.AtOnce())
				}
				if err := lock.Break(c.Context(), cl, args[0], victim.Token, opts...); err != nil {
					return err
				}
				return a.Print(contenderAnswer(args[0], victim, "lock %s: %s (token %d) has lost it\n"))
			})
		},
	}
	c.Flags().Uint64Var(&token, "token", 0, "token of the holder or waiter to remove (the holder's)")
	c.Flags().BoolVar(&now, "now", false, "give the holder no time to stop")
	return a.AddGlobals(c)
}

// contenderWith returns the contender with the token, or the holder if that is
// zero.
func contenderWith(ctx context.Context, cl *client.Client, name string, token fence.Token) (lock.Contender, error) {
	info, err := lock.Inspect(ctx, cl, name)
	if err != nil {
		return lock.Contender{}, err
	}
	for _, c := range append(info.Holders, info.Waiters...) {
		if token == 0 || c.Token == token {
			return c, nil
		}
	}
	if token == 0 {
		return lock.Contender{}, errors.New("nobody holds the lock " + name)
	}
	return lock.Contender{}, fmt.Errorf("no holder or waiter of lock %s has the token %d", name, token)
}

// contenderJSON is a holder or waiter in JSON.
type contenderJSON struct {
	Token   fence.Token   `json:"token"`
	Owner   cmdutil.Text  `json:"owner"`
	Info    cmdutil.Text  `json:"info,omitempty"`
	Lease   cmdutil.HexID `json:"lease"`
	Key     cmdutil.Text  `json:"key"`
	Request *lock.Request `json:"request,omitempty"`
	Mode    string        `json:"mode,omitempty"`    // of a read-write lock
	Permits int64         `json:"permits,omitempty"` // of a semaphore
	Since   time.Time     `json:"since,omitzero"`
	// BrokenBy is set while the contender stops after a break.
	BrokenBy cmdutil.Text `json:"broken_by,omitempty"`
}

type lockJSON struct {
	Name     cmdutil.Text    `json:"name"`
	Revision client.Revision `json:"revision"`
	Holders  []contenderJSON `json:"holders"`
	Waiters  []contenderJSON `json:"waiters"`
}

func contenderJSONOf(c lock.Contender) contenderJSON {
	return contenderJSON{
		Token: c.Token, Owner: cmdutil.Text(c.Owner), Info: cmdutil.Text(c.Info), Lease: cmdutil.HexID(c.Lease), Key: cmdutil.Text(c.Key), Request: c.Request,
		Permits: c.Permits, Since: c.Since.UTC(), BrokenBy: cmdutil.Text(c.BrokenBy),
	}
}

func lockJSONOf(info lock.Info) lockJSON {
	out := lockJSON{Name: cmdutil.Text(info.Name), Revision: info.Revision, Holders: []contenderJSON{}, Waiters: []contenderJSON{}}
	for _, c := range info.Holders {
		out.Holders = append(out.Holders, contenderJSONOf(c))
	}
	for _, c := range info.Waiters {
		out.Waiters = append(out.Waiters, contenderJSONOf(c))
	}
	return out
}

// ownerOf is what to call a contender; clients of etcd do not say who they are.
func ownerOf(c lock.Contender) string {
	if c.Owner == "" {
		return "lease " + cmdutil.HexID(c.Lease).String()
	}
	return c.Owner
}

// locksAnswer prints one line for a lock.
func locksAnswer(infos []lock.Info) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"NAME", "HOLDER", "TOKEN", "WAITERS", "INFO", "REQUEST", "SINCE"}}
	objects := []lockJSON{}
	for _, info := range infos {
		objects = append(objects, lockJSONOf(info))
		var holder, token, note, request, since string
		if len(info.Holders) > 0 {
			h := info.Holders[0]
			holder, token, note = ownerOf(h), strconv.FormatUint(uint64(h.Token), 10), h.Info
			request = requestText(h.Request)
			since = timeText(h.Since)
		}
		t.Add(info.Name, holder, token, strconv.Itoa(len(info.Waiters)), note, request, since)
	}
	return cmdutil.Answer{Simple: func(w *cmdutil.Printer) { cmdutil.WriteRows(w, t.Rows) }, Table: t, JSON: map[string]any{"locks": objects}}
}

// lockAnswer prints one line for a contender.
func lockAnswer(info lock.Info) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"STATE", "OWNER", "TOKEN", "LEASE", "INFO", "REQUEST", "SINCE"}}
	row := func(state string, c lock.Contender) {
		if c.BrokenBy != "" {
			state = "stops"
		}
		token := strconv.FormatUint(uint64(c.Token), 10)
		t.Add(state, c.Owner, token, cmdutil.HexID(c.Lease).String(), c.Info, requestText(c.Request), timeText(c.Since))
	}
	for _, c := range info.Holders {
		row("holds", c)
	}
	for _, c := range info.Waiters {
		row("waits", c)
	}
	return cmdutil.Answer{Simple: func(w *cmdutil.Printer) { cmdutil.WriteRows(w, t.Rows) }, Table: t, JSON: lockJSONOf(info)}
}

// requestText is a request in a few words.
func requestText(r *lock.Request) string {
	switch {
	case r == nil:
		return ""
	case r.Reason == "":
		return r.By
	}
	return r.By + ": " + r.Reason
}

// contenderAnswer says what was done to a contender.
func contenderAnswer(name string, c lock.Contender, format string) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, format, cmdutil.Printable(name), cmdutil.Printable(ownerOf(c)), c.Token)
		},
		JSON: map[string]any{"name": cmdutil.Text(name), "contender": contenderJSONOf(c)},
	}
}
