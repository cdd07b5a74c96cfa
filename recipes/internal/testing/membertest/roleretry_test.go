package membertest

import (
	"context"
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const failedID = "failed"

// createBatch adds a job that finishJobs lets succeed, and two that it discards. Those use all sections of their queue
// that a redrive can touch.
func createBatch(r *roleRig, set *batch.Set[string], q *queue.Queue[int]) error {
	return set.Create(r.ctx, failedID, "", func(b *batch.Batch) error {
		return batch.AddAll(r.ctx, b, q,
			batch.Item[int]{Key: "succeeds"},
			batch.Item[int]{Key: "unique", Value: 1, Opts: []queue.EnqueueOption{queue.Unique("key")}},
			batch.Item[int]{Key: "grouped", Value: 2, Opts: []queue.EnqueueOption{queue.Group("group")}})
	})
}

// callRole is a row of the manual's table for the calls of a set.
type callRole struct{ readWrite, read []grant }

func manualCallRole(t *testing.T, call string) callRole {
	page, err := os.ReadFile("../../../../docs/security.md")
	require.NoError(t, err)
	text := strings.ReplaceAll(string(page), "<queue>", roleName)
	cells := regexp.MustCompile("\n\\| `" + call + "` \\|(.*)\\|(.*)\\|\n").FindStringSubmatch(text)
	require.NotNil(t, cells, call)
	return callRole{readWrite: parseGrants(cells[1]), read: parseGrants(cells[2])}
}

// lesser returns the roles that lack one permission of this one, by what they lack.
func (role callRole) lesser() map[string]callRole {
	roles := make(map[string]callRole)
	for i, g := range role.readWrite {
		roles["write "+g.key] = callRole{slices.Delete(slices.Clone(role.readWrite), i, i+1), append(slices.Clone(role.read), g)}
	}
	for i, g := range role.read {
		roles["read "+g.key] = callRole{role.readWrite, slices.Delete(slices.Clone(role.read), i, i+1)}
	}
	return roles
}

// failedBatch is the batch of createBatch after its end and its follow-up. No process sweeps. set and q are those of root.
type failedBatch struct {
	*roleRig
	set *batch.Set[string]
	q   *queue.Queue[int]
}

func newFailedBatch(t *testing.T, opts ...batch.Option) failedBatch {
	r := newRoleRig(t)
	f := failedBatch{roleRig: r, set: openBatches(r, r.root, append(opts, batch.AllowRetry())...), q: openJobs(r, r.root)}
	r.ok(createBatch(r, f.set, f.q))
	finishJobs(r, f.q)
	require.ErrorIs(t, f.end(), batch.ErrFailed)
	return f
}

// end waits for the batch, removes its one follow-up, and returns the error of Wait.
func (f failedBatch) end() error {
	_, outcome := f.set.Wait(f.ctx, failedID)
	followUps, err := queue.Open[batch.Ended[string]](f.ctx, f.root, batch.FollowUpQueue(roleName))
	f.ok(err)
	purged, err := followUps.Purge(f.ctx, queue.Filter{})
	f.ok(err)
	require.Equal(f, 1, purged, "follow-ups")
	return outcome
}

func (f failedBatch) addOperator(role callRole) *client.Client {
	c := f.addUser("operator", client.ReadWrite, role.readWrite)
	f.grant("operator", client.Read, role.read)
	return c
}

// retryAs and deleteAs open the set as the commands do.
func (f failedBatch) retryAs(c *client.Client) error {
	set, err := batch.OpenExisting(f.ctx, c, roleName)
	f.ok(err)
	return errOf(set.Retry(f.ctx, failedID))
}

func (f failedBatch) deleteAs(c *client.Client) error {
	set, err := batch.OpenExisting(f.ctx, c, roleName)
	f.ok(err)
	return set.Delete(f.ctx, failedID)
}

func (f failedBatch) revision() client.Revision {
	res, err := f.root.Get(f.ctx, failedID)
	f.ok(err)
	return res.Revision
}

// requireSuccess lets the redriven jobs succeed. The batch must then succeed, without waiting for a hold to lapse.
func (f failedBatch) requireSuccess() {
	began := time.Now()
	var values []int
	runFor(f.roleRig, time.Second, func(ctx context.Context) error {
		return f.q.Run(ctx, func(_ context.Context, j *queue.Job[int]) error {
			values = append(values, j.Value)
			return nil
		}, queue.WithConcurrency(1))
	})
	require.ElementsMatch(f, []int{1, 2}, values)
	f.ok(f.end())
	require.Less(f, time.Since(began), 10*time.Second)
}

func TestLeastRoleThatRetriesABatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailedBatch(t)
		f.ok(f.retryAs(f.addOperator(manualCallRole(t, "Retry"))))
		f.requireNoDenials()
		f.requireSuccess()
	})
}

// Each permission of the manual is needed. A denied call has changed nothing, unless its error is also ErrUncertain.
func TestPermittedRetryFollowsADeniedOne(t *testing.T) {
	for lacking, role := range manualCallRole(t, "Retry").lesser() {
		t.Run(lacking, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				f := newFailedBatch(t)
				operator := f.addOperator(role)
				before := f.revision()
				err := f.retryAs(operator)
				require.ErrorIs(t, err, client.ErrPermissionDenied)
				require.Equal(t, f.revision() != before, errors.Is(err, client.ErrUncertain), "the store has changed: %v", err)
				f.ok(f.retryAs(f.root))
				f.requireSuccess()
			})
		})
	}
}

func TestBatchFailsAgainAfterADeniedRedrive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailedBatch(t)
		operator := f.addOperator(callRole{readWrite: manualRoles(t)[batchRow].grants, read: manualRoles(t)["queue"].grants})
		require.ErrorIs(t, f.retryAs(operator), client.ErrUncertain)
		began := time.Now()
		require.ErrorIs(t, f.end(), batch.ErrFailed)
		require.InDelta(t, 60, time.Since(began).Seconds(), 10)

		f.grant("operator", client.ReadWrite, manualRoles(t)["queue"].grants)
		f.ok(f.retryAs(operator))
		f.requireSuccess()
	})
}

// deleteRole is the manual's row, which refers to the grants of the queue.
func deleteRole(t *testing.T) callRole {
	role := manualCallRole(t, "Delete")
	role.readWrite = append(role.readWrite, manualRoles(t)["queue"].grants...)
	return role
}

func TestLeastRoleThatDeletesABatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailedBatch(t)
		f.ok(f.deleteAs(f.addOperator(deleteRole(t))))
		f.requireNoDenials()
		for _, prefix := range []string{"batch/", jobsPrefix + "r/", jobsPrefix + "x/"} {
			res, err := f.root.Get(f.ctx, prefix, client.Prefix())
			f.ok(err)
			require.Empty(t, res.KVs, prefix)
		}
	})
}

func TestRetryFollowsADeniedDelete(t *testing.T) {
	withoutQueue := manualCallRole(t, "Delete")
	roles := withoutQueue.lesser()
	for lacking, role := range roles {
		role.readWrite = slices.Concat(role.readWrite, manualRoles(t)["queue"].grants)
		roles[lacking] = role
	}
	roles["the queue"] = withoutQueue
	for lacking, role := range roles {
		t.Run(lacking, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				f := newFailedBatch(t)
				err := f.deleteAs(f.addOperator(role))
				require.ErrorIs(t, err, client.ErrPermissionDenied)
				require.NotErrorIs(t, err, client.ErrUncertain)
				f.ok(f.retryAs(f.root))
				f.requireSuccess()
			})
		})
	}
}

func TestDeleteThatMayOnlyReadTheQueueIsContinued(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailedBatch(t)
		role := manualCallRole(t, "Delete")
		role.read = append(role.read, manualRoles(t)["queue"].grants...)
		err := f.deleteAs(f.addOperator(role))
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.ErrorIs(t, err, client.ErrUncertain)
		require.ErrorIs(t, f.retryAs(f.root), batch.ErrNotRetryable)
		f.ok(f.deleteAs(f.root))
	})
}

// The producer has the manual's role for a set whose new jobs go to another queue than those of the expired batch.
func TestCreateNeedsPermissionToDeleteAnExpiredBatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFailedBatch(t, batch.WithKeep(time.Second))
		set := openBatches(f.roleRig, f.addOperator(callRole{readWrite: manualRoles(t)[batchRow].grants}))
		f.member.Elapse(2 * time.Minute) // the worker's statistics expire after one, which changes the revision
		addNothing := func(*batch.Batch) error { return nil }
		before := f.revision()
		require.ErrorIs(t, set.Create(f.ctx, failedID, "", addNothing), batch.ErrExists)
		require.ErrorIs(t, set.Start(f.ctx, failedID, "", addNothing), batch.ErrExists)
		require.Equal(t, before, f.revision())

		f.grant("operator", client.ReadWrite, deleteRole(t).readWrite)
		f.ok(set.Create(f.ctx, failedID, "", addNothing))
		f.ok(f.end())
	})
}
