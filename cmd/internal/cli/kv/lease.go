package kv

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

// renewalsPerTTL is how often keep-alive renews a lease within its time to
// live: one lost renewal, or an election, does not cost the lease.
const renewalsPerTTL = 3

func newLeaseCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "lease",
		Short: "grant, renew, inspect and revoke leases",
		Long:  "Leases: keys that are put with --lease are deleted when the lease ends. Ids are hexadecimal, as printed.",
		Example: `  latchkey lease grant 60
  latchkey lease keep-alive 694d77aa9e38260f
  latchkey lease timetolive 694d77aa9e38260f --keys
  latchkey lease revoke 694d77aa9e38260f
  latchkey lease list`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newLeaseGrant(a), newLeaseRevoke(a), newLeaseTimeToLive(a), newLeaseKeepAlive(a), newLeaseList(a))
	return c
}

func newLeaseGrant(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "grant TTL",
		Short:   "create a lease",
		Long:    "Create a lease. TTL is a number of seconds, or a duration such as 2m; it is rounded up to whole seconds.",
		Example: "  latchkey lease grant 60\n  latchkey lease grant 2m",
		Args:    cmdutil.Exactly("TTL"),
		RunE: func(c *cobra.Command, args []string) error {
			ttl, err := parseTTL(args[0])
			if err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error {
				lease, err := cl.Grant(c.Context(), ttl)
				if err != nil {
					return err
				}
				return a.Print(leaseAnswer(lease, "lease %s granted with TTL(%ds)\n"))
			})
		},
	})
}

func newLeaseRevoke(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "revoke ID",
		Short:   "end a lease and delete its keys",
		Example: "  latchkey lease revoke 694d77aa9e38260f",
		Args:    cmdutil.Exactly("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := parseLease(args[0])
			if err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error {
				if err := cl.Revoke(c.Context(), id); err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: func(w *cmdutil.Printer) { fmt.Fprintf(w, "lease %s revoked\n", cmdutil.HexID(id)) },
					JSON:   map[string]cmdutil.HexID{"id": cmdutil.HexID(id)},
				})
			})
		},
	})
}

func newLeaseTimeToLive(a *app) *cobra.Command {
	var keys bool
	c := &cobra.Command{
		Use:     "timetolive ID",
		Aliases: []string{"ttl"},
		Short:   "print a lease's remaining time",
		Example: "  latchkey lease timetolive 694d77aa9e38260f --keys",
		Args:    cmdutil.Exactly("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := parseLease(args[0])
			if err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error {
				lease, err := cl.TimeToLive(c.Context(), id)
				if err != nil {
					return err
				}
				return a.Print(timeToLiveAnswer(lease, keys))
			})
		},
	}
	c.Flags().BoolVar(&keys, "keys", false, "print the keys that are attached to it, too")
	return a.AddGlobals(c)
}

func newLeaseKeepAlive(a *app) *cobra.Command {
	var once bool
	c := &cobra.Command{
		Use:     "keep-alive ID",
		Short:   "renew a lease until the command is interrupted",
		Long:    "Renew a lease, several times within each TTL, until the command is interrupted or the lease is gone.",
		Example: "  latchkey lease keep-alive 694d77aa9e38260f\n  latchkey lease keep-alive 694d77aa9e38260f --once",
		Args:    cmdutil.Exactly("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := parseLease(args[0])
			if err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error { return a.keepAlive(c.Context(), cl, id, once) })
		},
	}
	c.Flags().BoolVar(&once, "once", false, "renew it once")
	return a.AddGlobals(c)
}

// keepAlive renews until ctx is done or the lease is gone. A renewal that got
// no answer is tried again: the lease itself decides when it is too late.
func (a *app) keepAlive(ctx context.Context, cl *client.Client, id client.LeaseID, once bool) error {
	if !once {
		defer a.EndWithReader()()
	}
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-pause.C:
		}
		lease, err := cl.KeepAliveOnce(ctx, id)
		switch {
		case err == nil:
			if err := a.Print(leaseAnswer(lease, "lease %s keepalived with TTL(%d)\n")); err != nil {
				return err
			}
			pause.Reset(lease.TTL / renewalsPerTTL)
		case !once && (errclass.Outage | errclass.TimedOut).Has(err) && ctx.Err() == nil:
			a.Notef("%s; trying again", cmdutil.MessageOf(err))
			pause.Reset(time.Second)
		default:
			return err
		}
		if once {
			return nil
		}
	}
}

func newLeaseList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list",
		Short:   "print the ids of all leases",
		Example: "  latchkey lease list",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				ids, err := cl.Leases(c.Context())
				if err != nil {
					return err
				}
				return a.Print(leaseListAnswer(ids))
			})
		},
	})
}

// parseLease reads a lease id as all commands print it: in hexadecimal.
func parseLease(s string) (client.LeaseID, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(s), 16, 64)
	if err != nil || n == 0 {
		return 0, cmdutil.UsageErrorf("%q is not the id of a lease, such as 694d77aa9e38260f", s)
	}
	return client.LeaseID(n), nil
}

// ttlMax is the longest time.Duration in whole seconds: 292 years.
const ttlMax = time.Duration(1<<63-1) / time.Second

// parseTTL reads whole seconds, or a duration with its unit.
func parseTTL(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	seconds, err := strconv.ParseInt(s, 10, 64)
	if err == nil && seconds > 0 && seconds <= int64(ttlMax) {
		return time.Duration(seconds) * time.Second, nil
	}
	d, err := cmdutil.ParseDuration(s)
	if err != nil || d <= 0 {
		return 0, cmdutil.UsageErrorf("%q is not a time to live: give seconds, or a duration such as 2m", s)
	}
	return d, nil
}

// leaseAnswer prints a lease with its full TTL; simple takes id and seconds.
func leaseAnswer(lease client.LeaseInfo, simple string) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { fmt.Fprintf(w, simple, cmdutil.HexID(lease.ID), wholeSeconds(lease.TTL)) },
		JSON: struct {
			ID  cmdutil.HexID `json:"id"`
			TTL int64         `json:"ttl_seconds"`
		}{cmdutil.HexID(lease.ID), wholeSeconds(lease.TTL)},
	}
}

func timeToLiveAnswer(lease client.LeaseInfo, withKeys bool) cmdutil.Answer {
	object := struct {
		ID        cmdutil.HexID   `json:"id"`
		Granted   int64           `json:"granted_seconds"`
		Remaining int64           `json:"remaining_seconds"`
		Keys      *[]cmdutil.Text `json:"keys,omitempty"`
	}{ID: cmdutil.HexID(lease.ID), Granted: wholeSeconds(lease.Granted), Remaining: wholeSeconds(lease.TTL)}
	if withKeys {
		keys := make([]cmdutil.Text, 0, len(lease.Keys))
		for _, k := range lease.Keys {
			keys = append(keys, cmdutil.Text(k))
		}
		object.Keys = &keys
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, "lease %s granted with TTL(%ds), remaining(%ds)", object.ID, object.Granted, object.Remaining)
			if withKeys {
				keys := make([]string, len(lease.Keys))
				for i, key := range lease.Keys {
					keys[i] = cmdutil.Printable(key)
				}
				fmt.Fprintf(w, ", attached keys(%v)", keys)
			}
			w.WriteByte('\n')
		},
		JSON: object,
	}
}

func leaseListAnswer(ids []client.LeaseID) cmdutil.Answer {
	leases := make([]cmdutil.HexID, 0, len(ids))
	for _, id := range ids {
		leases = append(leases, cmdutil.HexID(id))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, "found %d leases\n", len(leases))
			for _, id := range leases {
				fmt.Fprintln(w, id)
			}
		},
		JSON: map[string][]cmdutil.HexID{"leases": leases},
	}
}

func wholeSeconds(d time.Duration) int64 { return int64(d / time.Second) }
