package sweep_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/exported"
	"github.com/latchkey-go/latchkey/tests/sweep/rows"
)

// noRow are the operations that look as if they could write, and have no row.
var noRow = []string{
	// They only read, or wait.
	"barrier.Gate.Closed", "barrier.Gate.Wait", "barrier.Inspect", "barrier.Latch.Wait",
	"barrier.Phaser.AwaitAdvance",
	"batch.OpenExisting", "batch.Sets", "batch.Set.Failures", "batch.Set.FollowUpJob", "batch.Set.Latest", "batch.Set.List",
	"batch.Set.Stats", "batch.Set.Status",
	"cache.New", "cache.Cache.Events", "cache.Cache.Sync", "cache.Cache.WaitRev", "cache.Cache.WaitSynced",
	"cache.Persistent.Wait",
	"client.New", "client.Client.Alarms", "client.Client.AskProgress", "client.Client.AuthStatus",
	"client.Client.ClusterID", "client.Client.Get", "client.Client.KnownMembers", "client.Client.MemberStatus",
	"client.Client.GetOne", "client.Client.HashKV", "client.Client.Leases", "client.Client.Members", "client.Client.Permissions",
	"client.Client.Roles", "client.Client.Snapshot", "client.Client.Status", "client.Client.TimeToLive", "client.Client.Usage",
	"client.Client.UserRoles", "client.Client.Users", "client.Client.Watch", "client.Client.WatchBatches",
	"client.Session.States", "client.Typed.Get", "client.Typed.GetTx", "client.Typed.List", "client.Typed.ListTx",
	"client.Typed.Watch", "client.Client.Quotas", "client.Client.QuotasOf", "client.Session.HoldersFinishWithin",
	"client.Session.HoldersDelayRevocation",
	"counter.Int64.Get", "counter.Int64.Watch",
	"discovery.List", "discovery.Losses", "discovery.NewProvider", "discovery.Provider.Pick", "discovery.Provider.PickKey",
	"discovery.Provider.Wait", "discovery.Services", "discovery.Watch", "membership.Members",
	"election.Election.Candidates", "election.Election.Leader", "election.Election.Observe",
	"lock.Inspect", "lock.List", "lock.Watch", "lock.RWLock.Inspect", "lock.Semaphore.Inspect",
	"lock.Held.Check", "lock.HeldSet.Check", "lock.Permit.Check",
	"lock.WriteHeld.Check",
	"queue.List", "queue.Queue.Departures", "queue.Queue.EstimateStats", "queue.Queue.Get", "queue.Queue.Items",
	"queue.Queue.Tenants", "queue.Queue.WhyWaiting", "queue.Queue.ResolveAll", "queue.Queue.GetAll",
	"queue.Queue.Stats", "queue.Queue.Wait", "queue.DeadLetters.Newest", "queue.Queue.CronEntries", "queue.Queue.Resolve",
	"queue.Queue.EstimateCounts", "queue.Queue.GetUnique", "queue.Queue.Watch", "queue.RawJob.Progress", "client.Tx.CheckReads",
	"pubsub.Inspect", "pubsub.List", "pubsub.Match", "pubsub.Merge", "pubsub.Pending.Wait", "pubsub.Topic.Extent", "pubsub.Topic.Groups", "pubsub.Topic.Durables",
	"pubsub.Topic.DurableLag", "pubsub.Group.Lag", "pubsub.Group.EstimateLag", "pubsub.Group.Dead", "pubsub.Group.DeadCount", "pubsub.Group.DeadPage",
	"pubsub.Extents", "pubsub.Group.DeadBefore", "pubsub.Group.PreviewSeek", "pubsub.Topic.EstimateDurableLag", "pubsub.Topic.Retained",

	// They only change the process.
	"fence.FromContext", "fence.NewContext", "fence.Tokens", "fence.Gate.Admit", "fence.Gate.Do", "fence.Gate.DoContext",
	"fence.Gate.Forget", "fence.Gate.Raise", "batch.Batch.Skip", "queue.RawJob.SetProgress",
	"election.Election.IsLeader", "cache.Cache.Close", "discovery.Provider.Close", "client.Client.Begin", "client.Client.Go", "client.Client.Namespace",
	"client.Client.BeginWait", "client.Wait.End", "client.Client.SetEndpoints", "client.Client.Trouble", "client.Session.Client",
	"client.Tx.AfterCommit", "client.Tx.BeforeCommit", "client.Tx.If", "client.Tx.Require", "client.Tx.StageLate", "client.TxLocal", "client.WithReserve",
	"client.Tx.Drains", "client.Tx.Contends", "queue.Handle", "queue.Retry", "queue.Discard", "queue.Snooze",
	"pubsub.Batch.Done", "pubsub.Batch.Fail", "pubsub.Msg.Done", "pubsub.NewMsg", "pubsub.Discard", "pubsub.Retry", "pubsub.Snooze", "pubsub.Offset.UnmarshalText",

	// They change nothing that could be counted: a renewal, the layout of a file, an alarm that its cause raises again.
	"client.Client.KeepAliveOnce", "client.Session.Doubt", "client.Client.Defragment", "client.Client.Disarm",

	// They need a second running member. Like AddMember, each is one request that is never repeated.
	"client.Client.PromoteMember", "client.Client.MoveLeader",
}

// couldWrite tells by its shape whether a function can reach the cluster: it takes a context or a transaction, starts
// something that must be closed, or does something and has no other result than an error.
func couldWrite(name string, f exported.Func) bool {
	if strings.HasSuffix(name, "Err") || strings.HasSuffix(name, ".Unwrap") {
		return false
	}
	reaches := func(param string) bool { return param == "context.Context" || param == "*Tx" || param == "*client.Tx" }
	return slices.ContainsFunc(f.Params, reaches) || f.Opens || len(f.Results) == 0 || slices.Equal(f.Results, []string{"error"})
}

// exportedFuncs returns the functions of the client and the recipes by "package.Func" or "package.Type.Method".
// It leaves out the outbox, which needs a real database: interop/outbox tests that under faults.
func exportedFuncs(t *testing.T) map[string]exported.Func {
	dirs, err := filepath.Glob("../../recipes/*")
	require.NoError(t, err)
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return filepath.Base(dir) == "outbox" })
	funcs := make(map[string]exported.Func)
	for _, dir := range append(dirs, "../../client") {
		for name, f := range exported.Funcs(t, dir) {
			funcs[filepath.Base(dir)+"."+name] = f
		}
	}
	return funcs
}

// TestSweepIsComplete requires a row, or a place in noRow, for every exported function that could write.
func TestSweepIsComplete(t *testing.T) {
	var covered, found []string
	for _, row := range rows.All() {
		covered = append(covered, row.Operations()...)
	}
	for name, f := range exportedFuncs(t) {
		found = append(found, name)
		hasRow, excused := slices.Contains(covered, name), slices.Contains(noRow, name)
		if couldWrite(name, f) && !hasRow && !excused {
			t.Errorf("%s has no row in package rows; if it does not write, add it to noRow", name)
		}
		assert.False(t, hasRow && excused, "%s has a row and is in noRow", name)
	}
	for _, name := range slices.Concat(covered, noRow) {
		assert.True(t, slices.Contains(found, name), "%s does not exist", name)
	}
}
