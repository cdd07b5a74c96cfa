package membertest

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	batchRow = "batches"
	// jobsPrefix covers the queue of the batches' jobs, which has the same name as the set.
	jobsPrefix = "q/" + roleName + "/"
	// manyJobs makes a sweep list the queue, if they are all removed.
	manyJobs = 70
)

func openBatches(r *roleRig, c *client.Client, opts ...batch.Option) *batch.Set[string] {
	set, err := batch.Open[string](r.ctx, c, roleName, opts...)
	r.ok(err)
	return set
}

func openJobs(r *roleRig, c *client.Client) *queue.Queue[int] {
	q, err := queue.Open[int](r.ctx, c, roleName, queue.WithShards(1))
	r.ok(err)
	return q
}

// startBatch adds jobs with the values 0 to n-1.
func startBatch(r *roleRig, set *batch.Set[string], q *queue.Queue[int], id string, n int) {
	var items []batch.Item[int]
	for i := range n {
		items = append(items, batch.Item[int]{Key: strconv.Itoa(i), Value: i})
	}
	r.ok(set.Start(r.ctx, id, "", func(b *batch.Batch) error { return batch.AddAll(r.ctx, b, q, items...) }))
}

// finishJobs lets the jobs with the value 0 succeed, and discards the others.
func finishJobs(r *roleRig, q *queue.Queue[int]) {
	runFor(r, 2*time.Second, func(ctx context.Context) error {
		return q.Run(ctx, func(_ context.Context, j *queue.Job[int]) error {
			if j.Value > 0 {
				return queue.Discard(errRoleUse)
			}
			return nil
		})
	})
}

// runBatches runs the set until the test ends. The result yields the IDs of the follow-ups.
func runBatches(r *roleRig, set *batch.Set[string]) <-chan string {
	followed := make(chan string, 10)
	followUp := func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
		followed <- j.Value.ID
		return nil
	}
	r.Cleanup(r.start(func() error { return set.Run(r.ctx, batch.FollowUp[string]{OnSuccess: followUp, OnFailure: followUp}) }))
	return followed
}

func useBatches(r *roleRig, a, b *client.Client) {
	r.grant("app", client.ReadWrite, manualRoles(r.T)["queue"].grants)
	set, q := openBatches(r, a), openJobs(r, a)
	startBatch(r, set, q, "canceled", manyJobs)
	r.ok(set.Cancel(r.ctx, "canceled"))
	require.ErrorIs(r, errOf(set.Wait(r.ctx, "canceled")), batch.ErrFailed)
	startBatch(r, openBatches(r, a, batch.WithKeep(time.Second)), q, "deleted", 2)
	finishJobs(r, q)
	followed := runBatches(r, openBatches(r, b))
	r.member.Elapse(25 * time.Second)
	require.Len(r, followed, 2)
	r.ok(errOf(q.Purge(r.ctx, queue.Filter{State: queue.Dead})))
	r.member.Elapse(5 * time.Second)
	require.ErrorIs(r, errOf(set.Status(r.ctx, "deleted")), batch.ErrNotFound)

	r.ok(createBatch(r, openBatches(r, a, batch.AllowRetry()), q))
	finishJobs(r, q)
	require.ErrorIs(r, errOf(set.WaitFollowUp(r.ctx, failedID)), batch.ErrFailed)
	r.ok(errOf(set.Retry(r.ctx, failedID)))
	finishJobs(r, q)
	require.ErrorIs(r, errOf(set.WaitFollowUp(r.ctx, failedID)), batch.ErrFailed)
	require.Len(r, followed, 4)
	r.ok(set.Delete(r.ctx, failedID))
}

func inspectBatches(r *roleRig, c *client.Client) {
	set, err := batch.OpenExisting(r.ctx, c, roleName)
	r.ok(err)
	r.ok(errOf(set.Status(r.ctx, "canceled")), drain(set.Failures(r.ctx, "canceled")))
	r.ok(drain(set.List(r.ctx)), errOf(set.Latest(r.ctx, 1)), errOf(set.Stats(r.ctx)))
	require.ErrorIs(r, errOf(set.FollowUpJob(r.ctx, "canceled")), queue.ErrNotFound)
}

// sweeperGrants are what the manual gives a process that only calls Run, on the queue of the jobs.
func sweeperGrants(t *testing.T) map[client.Access][]grant {
	return map[client.Access][]grant{
		client.Read:      manualRoles(t)["queue"].grants,
		client.ReadWrite: {{key: jobsPrefix + "r/", prefix: true}},
	}
}

// addSweeper opens the set as a user with the table's row, and with more grants.
func addSweeper(r *roleRig, user string, more map[client.Access][]grant) *batch.Set[string] {
	c := r.addUser(user, client.ReadWrite, manualRoles(r.T)[batchRow].grants)
	// The order matters: both lists have the results' prefix, and a grant replaces an earlier one for the same keys.
	r.grant(user, client.Read, more[client.Read])
	r.grant(user, client.ReadWrite, more[client.ReadWrite])
	return openBatches(r, c)
}

func TestLeastRoleThatRunsBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		set, q := openBatches(r, r.root), openJobs(r, r.root)
		startBatch(r, set, q, "purged", manyJobs)
		r.ok(errOf(q.Purge(r.ctx, queue.Filter{})))
		startBatch(r, set, q, "canceled", 2)
		r.ok(set.Cancel(r.ctx, "canceled"))
		startBatch(r, set, q, "finished", 2)
		followed := runBatches(r, addSweeper(r, "sweeper", sweeperGrants(t)))
		finishJobs(r, q)
		r.requireNoDenials()
		require.Len(t, followed, 3)
	})
}

// With less, Run reports the denial, counts nothing wrongly, and goes on when it gets the permission.
func TestRunOfBatchesLacksAPermission(t *testing.T) {
	grants := sweeperGrants(t)
	for name, c := range map[string]struct {
		grants map[client.Access][]grant
		cancel bool
	}{
		"read the queue":    {grants: map[client.Access][]grant{client.ReadWrite: grants[client.ReadWrite]}},
		"write the results": {grants: map[client.Access][]grant{client.Read: grants[client.Read]}},
		"finish a Cancel":   {grants: grants, cancel: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newRoleRig(t)
				set, q := openBatches(r, r.root), openJobs(r, r.root)
				sweeper := addSweeper(r, "sweeper", c.grants)
				startBatch(r, set, q, "succeeds", 1)
				finishJobs(r, q)
				startBatch(r, set, q, "fails", 1)
				if c.cancel {
					require.ErrorIs(t, sweeper.Cancel(r.ctx, "fails"), client.ErrPermissionDenied)
				} else {
					r.ok(errOf(q.Purge(r.ctx, queue.Filter{})))
				}
				followed := runBatches(r, sweeper)
				r.member.Elapse(10 * time.Second)
				stats, err := set.Stats(r.ctx)
				r.ok(err)
				require.Positive(t, stats.Open)
				require.Contains(t, stats.SweepError, "permission denied")

				r.grant("sweeper", client.ReadWrite, grants[client.Read])
				r.member.Elapse(10 * time.Second)
				require.Len(t, followed, 2)
				r.ok(errOf(set.Wait(r.ctx, "succeeds")))
			})
		})
	}
}

// The first Run takes the sweeper's key, and cannot read the queue. The second must not wait behind it.
func TestRunWithoutPermissionBlocksNoOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		set, q := openBatches(r, r.root), openJobs(r, r.root)
		first := runBatches(r, addSweeper(r, "sweeper", nil))
		second := runBatches(r, addSweeper(r, "permitted", sweeperGrants(t)))

		for i, id := range []string{"before the takeover", "after it"} {
			startBatch(r, set, q, id, 1)
			finishJobs(r, q)
			r.member.Elapse(3 * time.Second)
			require.Equal(t, i+1, len(first)+len(second), "follow-ups")
			stats, err := set.Stats(r.ctx)
			r.ok(err)
			require.NotEmpty(t, stats.Sweeper)
			require.Empty(t, stats.SweepError)
		}
		log, err := os.ReadFile(r.auditLog)
		r.ok(err)
		require.Contains(t, string(log), jobsPrefix+"r/", "the first Run was never denied")
	})
}
