package admin

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func newStatusCommand(a *app) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "status",
		Short: "print the status of each endpoint",
		Long: `Print the status of each endpoint. One that does not respond is reported on standard error, and makes the exit code 1,
as do two leaders or two cluster ids.
With --cluster the endpoints are taken from the list of members.
VERSION is that of etcd's API. The last four columns are the member's Latchkey version, the cluster version, the age of
its newest backup (with --backup-dir), and the first of its certificates to expire; JSON lists all of them.`,
		Example: `  latchkey status
  latchkey status --cluster
  latchkey status --endpoints=10.0.0.1:2379,10.0.0.2:2379 --output=json`,
		Args: cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error { return a.printStatuses(c.Context(), all, statusAnswer) },
	}
	c.Flags().BoolVar(&all, "cluster", false, "ask all members, not only the endpoints given")
	return a.AddGlobals(c)
}

// useMembers makes the endpoints those of all members.
func (a *app) useMembers(ctx context.Context) error {
	return a.WithClient(func(cl *client.Client) error {
		members, err := cl.Members(ctx)
		if err != nil {
			return err
		}
		a.Endpoints = nil
		for _, m := range members {
			a.Endpoints = append(a.Endpoints, m.ClientURLs...)
		}
		return nil
	})
}

// printStatuses asks the endpoints, or all members, for their status, and prints what format makes of the responses.
func (a *app) printStatuses(ctx context.Context, all bool, format func([]client.Status) cmdutil.Answer) error {
	if all {
		if err := a.useMembers(ctx); err != nil {
			return err
		}
	}
	return a.WithClient(func(cl *client.Client) error { return a.status(ctx, cl, format) })
}

func (a *app) status(ctx context.Context, cl *client.Client, format func([]client.Status) cmdutil.Answer) error {
	endpoints := a.Endpoints
	statuses := make([]client.Status, len(endpoints))
	errs := make([]error, len(endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range endpoints {
		asking.Go(func() { statuses[i], errs[i] = cl.Status(ctx, endpoint) })
	}
	asking.Wait()
	var answered []client.Status
	for i, err := range errs {
		if err != nil {
			a.NoteEndpoint(endpoints[i], err)
			continue
		}
		answered = append(answered, statuses[i])
	}
	if len(answered) > 0 {
		if err := a.Print(format(answered)); err != nil {
			return err
		}
	}
	if err := a.checkNotSplit(ctx, answered); err != nil {
		return err
	}
	if failed := len(endpoints) - len(answered); failed > 0 {
		return fmt.Errorf("%d of %d endpoints failed", failed, len(endpoints))
	}
	return nil
}

func membersAnswer(members []client.Member) cmdutil.Answer {
	type memberJSON struct {
		ID         cmdutil.HexID `json:"id"`
		Name       string        `json:"name"`
		PeerURLs   []string      `json:"peer_urls"`
		ClientURLs []string      `json:"client_urls"`
		Learner    bool          `json:"learner"`
	}
	object := []memberJSON{}
	t := &cmdutil.Table{Header: []string{"ID", "STATUS", "NAME", "PEER URLS", "CLIENT URLS", "LEARNER"}}
	for _, m := range members {
		object = append(object, memberJSON{
			cmdutil.HexID(m.ID), m.Name, append([]string{}, m.PeerURLs...), append([]string{}, m.ClientURLs...), m.Learner,
		})
		status := "started"
		if m.Name == "" {
			status = "unstarted"
		}
		t.Add(cmdutil.HexID(m.ID).String(), status, m.Name, strings.Join(m.PeerURLs, ","),
			strings.Join(m.ClientURLs, ","), strconv.FormatBool(m.Learner))
	}
	return cmdutil.Answer{Simple: t.Commas, Table: t, JSON: map[string]any{"members": object}}
}

func statusAnswer(statuses []client.Status) cmdutil.Answer {
	type statusJSON struct {
		Endpoint  string          `json:"endpoint"`
		ClusterID cmdutil.HexID   `json:"cluster_id"`
		MemberID  cmdutil.HexID   `json:"member_id"`
		Leader    cmdutil.HexID   `json:"leader"`
		Version   string          `json:"version"`
		Learner   bool            `json:"learner"`
		Revision  client.Revision `json:"revision"`
		Term      uint64          `json:"raft_term"`
		Index     uint64          `json:"raft_index"`
		Applied   uint64          `json:"raft_applied_index"`
		Size      int64           `json:"size_bytes"`
		SizeInUse int64           `json:"size_in_use_bytes"`
		Errors    []string        `json:"errors"`
		versionsJSON
		maintenanceJSON
		Accounts []accountJSON `json:"largest_accounts,omitempty"`
	}
	object := []statusJSON{}
	t := &cmdutil.Table{Header: []string{ // scripts count the columns, so new ones go last
		"ENDPOINT", "ID", "VERSION", "SIZE", "ROLE", "REVISION", "RAFT TERM", "RAFT INDEX", "APPLIED", "ERRORS", "LATCHKEY", "CLUSTER VERSION",
		"LAST BACKUP", "CERTIFICATE EXPIRES", "LARGEST ACCOUNTS",
	}}
	for _, s := range statuses {
		object = append(object, statusJSON{
			s.Endpoint, cmdutil.HexID(s.ClusterID), cmdutil.HexID(s.MemberID), cmdutil.HexID(s.Leader), s.Version, s.Learner, s.Revision,
			s.Term, s.Index, s.Applied, s.Size, s.SizeInUse, append([]string{}, s.Errors...), versionsJSON{s.LatchkeyVersion, s.ClusterVersion},
			maintenanceOf(s), accountsOf(s),
		})
		own, cluster := versionsOf(s)
		t.Add(s.Endpoint, cmdutil.HexID(s.MemberID).String(), s.Version, cmdutil.BytesOf(s.Size), roleOf(s), cmdutil.Decimal(s.Revision),
			cmdutil.Decimal(s.Term), cmdutil.Decimal(s.Index), cmdutil.Decimal(s.Applied), strings.Join(s.Errors, "; "), own, cluster,
			backupAgeOf(s), firstExpiryOf(s), largestAccountsOf(s))
	}
	return cmdutil.Answer{Simple: t.Commas, Table: t, JSON: map[string]any{"members": object}}
}

func roleOf(s client.Status) string {
	switch {
	case s.Learner:
		return "learner"
	case s.Leader == 0:
		return "no leader"
	case s.Leader == s.MemberID:
		return "leader"
	default:
		return "follower"
	}
}
