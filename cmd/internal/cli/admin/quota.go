package admin

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// committedPercentMax is how much of the store's quota the limits may total. Above it, the store refuses producers.
const committedPercentMax = 90

func newQuotaCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "quota",
		Short: "limit the data below a prefix",
		Long: `A quota keeps the keys with one prefix from filling the store. Usage is the keys and their current values, plus
256 bytes for each key. These commands need root, and cluster version 5 or later. They fail on etcd.`,
		Example: "  latchkey quota set shop/ 64MiB\n  latchkey quota list --output=table\n  latchkey quota remove shop/",
		RunE:    cmdutil.RunGroup,
	}
	c.AddCommand(newQuotaSet(a), newQuotaList(a), newQuotaRemove(a))
	return c
}

func newQuotaSet(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "set PREFIX SIZE",
		Short: "set or change the limit of a prefix",
		Long: `Refuse writes that would raise the usage of PREFIX above SIZE. Deletions always pass, and a limit below the present
usage deletes nothing. Prefixes may nest. End PREFIX with its separator: shop also covers shopping/.

SIZE ` + cmdutil.SizeHelp,
		Example: "  latchkey quota set shop/ 64MiB\n  latchkey quota set shop/q/mail/ 1000000",
		Args:    cmdutil.Exactly("PREFIX", "SIZE"),
		RunE: func(c *cobra.Command, args []string) error {
			limit, err := cmdutil.ParseSize(args[1])
			if err != nil {
				return cmdutil.UsageErrorf("SIZE %q %w", args[1], err)
			}
			if limit == 0 {
				return cmdutil.UsageErrorf("SIZE %q must be at least 1 byte; for no limit, use latchkey quota remove", args[1])
			}
			return a.WithClient(func(cl *client.Client) error { return a.setQuota(c.Context(), cl, args[0], limit) })
		},
	})
}

func (a *app) setQuota(ctx context.Context, cl *client.Client, prefix string, limit int64) error {
	absolute := cl.Prefix() + prefix
	if absolute == "" {
		return cmdutil.UsageErrorf("PREFIX must not be empty; the members' --quota-backend-bytes limits the whole store")
	}
	if err := cl.SetQuota(ctx, prefix, limit); err != nil {
		return err
	}
	if err := a.warnOfQuotas(ctx, cl, prefix); err != nil {
		a.Notef("the quota is set, but was not compared with the usage: %v", err)
	}
	return a.Print(cmdutil.Answer{
		Simple: cmdutil.Lines("quota of %s set to %d bytes", absolute, limit),
		JSON: struct {
			Prefix cmdutil.Text `json:"prefix"`
			Limit  int64        `json:"limit"`
		}{cmdutil.Text(absolute), limit},
	})
}

// warnOfQuotas says if the prefix is a queue's or topic's name or is already above its limit, and if the limits together
// do not protect the store.
func (a *app) warnOfQuotas(ctx context.Context, cl *client.Client, prefix string) error {
	quotas, err := cl.Quotas(ctx)
	if err != nil {
		return err
	}
	for _, q := range quotas {
		if q.Prefix != cl.Prefix()+prefix {
			continue
		}
		if q.Used == 0 {
			a.noteNameAsPrefix(ctx, cl, prefix)
		}
		if q.Used > q.Limit {
			a.Notef("prefix %q already uses %d bytes, more than its limit of %d: writes that add to it are refused until data is deleted",
				q.Prefix, q.Used, q.Limit)
		}
	}
	store, err := cl.Usage(ctx)
	if err != nil {
		return err
	}
	total := outermostTotal(quotas)
	if store.Quota > 0 && 100*total > committedPercentMax*float64(store.Quota) {
		a.Notef("the outermost limits total %.0f bytes, more than %d %% of the store's quota of %d, so these prefixes can still fill the store: "+
			"lower them, or raise --quota-backend-bytes", total, committedPercentMax, store.Quota)
	}
	return nil
}

// outermostTotal sums the limits of the prefixes that are inside no other, which may exceed an int64. quotas ascend by prefix.
func outermostTotal(quotas []client.Quota) (total float64) {
	var outer string
	for i, q := range quotas {
		if i == 0 || !strings.HasPrefix(q.Prefix, outer) {
			outer = q.Prefix
			total += float64(q.Limit)
		}
	}
	return total
}

func newQuotaList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list",
		Short:   "print each prefix with its usage and limit",
		Long:    "Print the quotas of all namespaces: the prefix, its usage and its limit in bytes, and the share in use.",
		Example: "  latchkey quota list --output=table",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				quotas, err := cl.Quotas(c.Context())
				if err != nil {
					return err
				}
				return a.Print(quotasAnswer(quotas))
			})
		},
	})
}

func quotasAnswer(quotas []client.Quota) cmdutil.Answer {
	type quotaJSON struct {
		Prefix cmdutil.Text `json:"prefix"`
		Used   int64        `json:"used"`
		Limit  int64        `json:"limit"`
	}
	objects := []quotaJSON{}
	t := &cmdutil.Table{Header: []string{"PREFIX", "USED", "LIMIT", "FULL"}}
	for _, q := range quotas {
		objects = append(objects, quotaJSON{cmdutil.Text(q.Prefix), q.Used, q.Limit})
		percent := math.Floor(100 * float64(q.Used) / float64(q.Limit))
		t.Add(q.Prefix, cmdutil.Decimal(q.Used), cmdutil.Decimal(q.Limit), fmt.Sprintf("%.0f%%", percent))
	}
	return cmdutil.Answer{Simple: t.Commas, Table: t, JSON: map[string][]quotaJSON{"quotas": objects}}
}

func newQuotaRemove(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "remove PREFIX",
		Short:   "remove the limit of a prefix",
		Long:    "Remove the limit of exactly this prefix. Its keys stay, and so do the limits of other prefixes that cover them.",
		Example: "  latchkey quota remove shop/",
		Args:    cmdutil.Exactly("PREFIX"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				if err := cl.RemoveQuota(c.Context(), args[0]); err != nil {
					return err
				}
				absolute := cl.Prefix() + args[0]
				return a.Print(cmdutil.Answer{
					Simple: cmdutil.Lines("quota of %s removed", absolute),
					JSON:   map[string]cmdutil.Text{"prefix": cmdutil.Text(absolute)},
				})
			})
		},
	})
}
