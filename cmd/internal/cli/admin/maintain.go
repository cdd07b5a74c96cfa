package admin

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func newAlarmCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "alarm",
		Short: "list and clear alarms",
		Long: `Alarms: NOSPACE, the data is larger than the quota and only deletes are accepted; CORRUPT, the members' data differs and
nothing is accepted.`,
		Example: "  latchkey alarm list\n  latchkey alarm disarm",
		RunE:    cmdutil.RunGroup,
	}
	c.AddCommand(newAlarmAction(a, "list", "print the alarms", false),
		newAlarmAction(a, "disarm", "clear all alarms, and print them", true))
	return c
}

func newAlarmAction(a *app, name, short string, disarm bool) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     name,
		Short:   short,
		Example: "  latchkey alarm " + name,
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				alarms, err := cl.Alarms(c.Context())
				if err != nil {
					return err
				}
				for _, alarm := range alarms {
					if !disarm {
						break
					}
					if err := cl.Disarm(c.Context(), alarm); err != nil {
						return err
					}
				}
				return a.Print(alarmsAnswer(alarms))
			})
		},
	})
}

func alarmsAnswer(alarms []client.Alarm) cmdutil.Answer {
	type alarmJSON struct {
		Member cmdutil.HexID `json:"member_id"`
		Alarm  string        `json:"alarm"`
	}
	object := []alarmJSON{}
	t := &cmdutil.Table{Header: []string{"MEMBER", "ALARM"}}
	for _, alarm := range alarms {
		object = append(object, alarmJSON{cmdutil.HexID(alarm.Member), alarm.Type.String()})
		t.Add(cmdutil.HexID(alarm.Member).String(), alarm.Type.String())
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, alarm := range alarms {
				fmt.Fprintf(w, "memberID:%d alarm:%s\n", alarm.Member, alarm.Type)
			}
		},
		Table: t,
		JSON:  map[string]any{"alarms": object},
	}
}

func newCompactCommand(a *app) *cobra.Command {
	var physical bool
	c := &cobra.Command{
		Use:     "compact REVISION",
		Aliases: []string{"compaction"},
		Short:   "discard the history before a revision",
		Long: `Discard the history before REVISION. Current values stay. The server does this automatically
(--auto-compaction-mode), so it is seldom needed.`,
		Example: "  latchkey compact 4711\n  latchkey compact 4711 --physical        # and wait until it is off the disk",
		Args:    cmdutil.Exactly("REVISION"),
		RunE: func(c *cobra.Command, args []string) error {
			revision, err := cmdutil.ParseInt(args[0])
			if err != nil || revision <= 0 {
				return cmdutil.UsageErrorf("%q is not a revision, such as 4711", args[0])
			}
			var options []client.CompactOption
			if physical {
				options = append(options, client.Physical())
			}
			return a.WithClient(func(cl *client.Client) error {
				stop := a.ShowStep(c.Context(), "compacting")
				err := cl.Compact(c.Context(), client.Revision(revision), options...)
				stop()
				if err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: func(w *cmdutil.Printer) { fmt.Fprintf(w, "compacted revision %d\n", revision) },
					JSON:   map[string]int64{"compacted_revision": revision},
				})
			})
		},
	}
	c.Flags().BoolVar(&physical, "physical", false, "wait until the member has removed the history from its disk")
	return a.AddGlobals(c)
}
