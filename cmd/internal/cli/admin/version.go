package admin

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/release"
)

func newVersionCommand(a *app) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "version",
		Short: "print the version of this program, and of members",
		Long: `Print this program's version, and the highest cluster version that it supports.
With --cluster or --endpoints, also print each member's version and the cluster version. etcd reports neither.
Without these flags after the command, no member is asked.`,
		Example:           "  latchkey version\n  latchkey version --cluster",
		Args:              cmdutil.Exactly(),
		PersistentPreRunE: func(*cobra.Command, []string) error { return a.CheckGlobals() }, // no login unless members are asked
		RunE: func(c *cobra.Command, _ []string) error {
			if !all && !c.Flags().Changed("endpoints") {
				return a.Print(versionAnswer(nil))
			}
			if err := a.CompleteLogin(c); err != nil {
				return err
			}
			return a.printStatuses(c.Context(), all, versionAnswer)
		},
	}
	c.Flags().BoolVar(&all, "cluster", false, "ask all members")
	return a.AddGlobals(c)
}

func versionAnswer(statuses []client.Status) cmdutil.Answer {
	type memberJSON struct {
		Endpoint string        `json:"endpoint"`
		ID       cmdutil.HexID `json:"member_id"`
		versionsJSON
	}
	object := struct {
		Version string       `json:"latchkey_version"`
		Max     int          `json:"max_cluster_version"`
		Members []memberJSON `json:"members,omitempty"`
	}{Version: release.Version, Max: release.Current.ClusterVersion}
	t := &cmdutil.Table{Header: []string{"ENDPOINT", "ID", "LATCHKEY", "CLUSTER VERSION"}}
	t.Add("(this program)", "", object.Version, fmt.Sprint("up to ", object.Max))
	for _, s := range statuses {
		object.Members = append(object.Members, memberJSON{s.Endpoint, cmdutil.HexID(s.MemberID), versionsJSON{s.LatchkeyVersion, s.ClusterVersion}})
		own, cluster := versionsOf(s)
		t.Add(s.Endpoint, cmdutil.HexID(s.MemberID).String(), own, cluster)
	}
	simple := func(w *cmdutil.Printer) {
		_ = cmdutil.PrintVersion(w) // it writes to memory
		for _, s := range statuses {
			own, cluster := versionsOf(s)
			fmt.Fprintf(w, "member %s at %s: latchkey %s, cluster version %s\n",
				cmdutil.HexID(s.MemberID), cmdutil.Printable(s.Endpoint), cmdutil.Printable(own), cluster)
		}
	}
	return cmdutil.Answer{Simple: simple, Table: t, JSON: object}
}

// versionsJSON is a member's versions; they are left out if it reports none.
type versionsJSON struct {
	Latchkey string `json:"latchkey_version,omitempty"`
	Cluster  int    `json:"cluster_version,omitempty"`
}

// versionsOf returns a member's Latchkey version and cluster version as text.
func versionsOf(s client.Status) (own, cluster string) {
	if s.LatchkeyVersion == "" {
		return "unknown", "unknown"
	}
	return s.LatchkeyVersion, strconv.Itoa(s.ClusterVersion)
}
