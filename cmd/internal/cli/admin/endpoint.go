package admin

import (
	"context"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func newEndpointCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:     "endpoint",
		Short:   "print the status, health or hash of each endpoint",
		Long:    "Check each of the endpoints. With --cluster they are taken from the list of members.",
		Example: "  latchkey endpoint status --output=table\n  latchkey endpoint hashkv --cluster",
		RunE:    cmdutil.RunGroup,
	}
	status := newStatusCommand(a)
	status.Example = "  latchkey endpoint status --cluster --output=table"
	health := newHealthCommand(a, true)
	health.Short = "check the health and the alarms of each endpoint"
	health.Long += "\nUnlike for latchkey health, an endpoint that has an alarm is not healthy even without --cluster."
	health.Example = "  latchkey endpoint health --cluster"
	c.AddCommand(status, health, newHashKVCommand(a))
	return c
}

func newHashKVCommand(a *app) *cobra.Command {
	var all bool
	var revision int64
	c := &cobra.Command{
		Use:   "hashkv",
		Short: "print a hash of the history of each endpoint",
		Long: `Print a hash of all keys with their history up to a revision, for each of the endpoints. Members whose compact revision
is the same have the same hash at the same revision.`,
		Example: "  latchkey endpoint hashkv --cluster\n  latchkey endpoint hashkv --cluster --rev=4711",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				if err := a.useMembers(c.Context()); err != nil {
					return err
				}
			}
			return a.WithClient(func(cl *client.Client) error { return a.hashKV(c.Context(), cl, revision) })
		},
	}
	c.Flags().Int64Var(&revision, "rev", 0, "up to this revision; 0 for each endpoint's current one")
	c.Flags().BoolVar(&all, "cluster", false, "ask all members, not only the endpoints given")
	return a.AddGlobals(c)
}

// hashKV asks all endpoints at once, because hashes with a compaction between them cannot be compared.
func (a *app) hashKV(ctx context.Context, cl *client.Client, revision int64) error {
	results := make([]client.KVHash, len(a.Endpoints))
	errs := make([]error, len(a.Endpoints))
	stop := a.ShowStep(ctx, "hashing")
	var asking sync.WaitGroup
	for i, endpoint := range a.Endpoints {
		asking.Go(func() { results[i], errs[i] = cl.HashKV(ctx, endpoint, client.Revision(revision)) })
	}
	asking.Wait()
	stop()
	var hashes []client.KVHash
	for i, endpoint := range a.Endpoints {
		if errs[i] != nil {
			a.NoteEndpoint(endpoint, errs[i])
			continue
		}
		hashes = append(hashes, results[i])
	}
	if len(hashes) > 0 {
		if err := a.Print(hashAnswer(hashes)); err != nil {
			return err
		}
	}
	if failed := len(a.Endpoints) - len(hashes); failed > 0 {
		return fmt.Errorf("%d of %d endpoints failed", failed, len(a.Endpoints))
	}
	return nil
}

func hashAnswer(hashes []client.KVHash) cmdutil.Answer {
	type hashJSON struct {
		Endpoint string          `json:"endpoint"`
		Hash     uint32          `json:"hash"`
		Revision client.Revision `json:"hash_revision"`
		Compact  client.Revision `json:"compact_revision"`
	}
	object := []hashJSON{}
	t := &cmdutil.Table{Header: []string{"ENDPOINT", "HASH", "HASH REVISION", "COMPACT REVISION"}}
	for _, h := range hashes {
		object = append(object, hashJSON{h.Endpoint, h.Hash, h.Revision, h.Compact})
		t.Add(h.Endpoint, cmdutil.Decimal(uint64(h.Hash)), cmdutil.Decimal(h.Revision), cmdutil.Decimal(h.Compact))
	}
	return cmdutil.Answer{Simple: t.Commas, Table: t, JSON: map[string]any{"endpoints": object}}
}
