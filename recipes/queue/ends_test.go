package queue_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const omittedRecord = "the store has refused a job's record or progress"

// openIntercepted opens the queue in a process whose requests pass through f.
func (r *rig) openIntercepted(f func(req any, send func() error) error) *process {
	conf := conformance.Intercept(func(_ context.Context, req, _ any, send func() error) error { return f(req, send) })
	p := r.connect(conf.DialOptions...)
	var err error
	p.Queue, err = queue.Open[string](r.t.Context(), p.client, "q")
	require.NoError(r.t, err)
	return p
}

// putsPage reports whether a request puts a page of the record.
func putsPage(req any) bool {
	txn, _ := req.(*pb.TxnRequest)
	for _, op := range txn.GetSuccess() {
		nested := op.GetRequestTxn()
		if nested != nil && putsPage(nested) || strings.HasPrefix(string(op.GetRequestPut().GetKey()), "q/q/r/r/") {
			return true
		}
	}
	return false
}

// succeedAsNamed is a handler that uses its transaction for a job whose value is "tx".
func succeedAsNamed(_ context.Context, j *queue.Job[string]) error {
	if j.Value == "tx" {
		j.Tx().Put("effects/"+string(j.ID), nil)
	}
	return nil
}

// Whatever the store has against a page or its lease, jobs succeed, expire, are canceled and replaced, and no attempt fails.
func TestJobsEndWithoutTheirRefusedPages(t *testing.T) {
	grantsAge := func(req any) bool {
		grant, _ := req.(*pb.LeaseGrantRequest)
		return grant.GetTTL() >= int64(time.Hour/time.Second)
	}
	for name, c := range map[string]struct {
		refuses func(req any) bool
		err     error
	}{
		"no space":             {putsPage, rpctypes.ErrGRPCNoSpace},
		"no permission":        {putsPage, rpctypes.ErrGRPCPermissionDenied},
		"too large":            {putsPage, rpctypes.ErrGRPCRequestTooLarge},
		"too many operations":  {putsPage, rpctypes.ErrGRPCTooManyOps},
		"leases end too early": {putsPage, rpctypes.ErrGRPCLeaseNotFound},
		"no space for a lease": {grantsAge, rpctypes.ErrGRPCNoSpace},
		"no such long lease":   {grantsAge, rpctypes.ErrGRPCLeaseTTLTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.openIntercepted(func(req any, send func() error) error {
					if c.refuses(req) {
						return c.err
					}
					return send()
				})
				require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
				require.NoError(t, p.Cancel(t.Context(), p.pack("canceled", "plain", "tx")[0]))
				require.NoError(t, p.Cancel(t.Context(), p.enqueue("canceled")))
				p.enqueue("replaced", queue.Unique("key"))
				p.enqueue("canceled", queue.Unique("key"), queue.Replace())
				removed, err := p.CancelUnique(t.Context(), "key")
				require.NoError(t, err)
				require.True(t, removed)
				p.enqueue("stale", queue.TTL(time.Millisecond))
				p.enqueue("plain")
				p.enqueue("tx")
				r.Elapse(time.Second)

				p.work(succeedAsNamed)
				r.Elapse(5 * time.Second)
				stats := p.stats()
				require.Zero(t, stats.Ready+stats.Delayed+stats.Running+stats.Dead+stats.Finished, "%+v", stats)
				require.Equal(t, 4, r.count("process"))
				require.Contains(t, r.logged(), omittedRecord)
			})
		})
	}
}

// An outage outlasts the lease of a short age. The end then gets another lease, and keeps its page.
func TestEndIsRecordedAfterItsLeaseHasEnded(t *testing.T) {
	for _, value := range []string{"plain", "tx"} {
		withRig(t, func(t *testing.T, r *rig) {
			var delayed atomic.Bool
			p := r.openIntercepted(func(req any, send func() error) error {
				if putsPage(req) && !delayed.Swap(true) {
					r.Elapse(3 * time.Second)
				}
				return send()
			})
			require.NoError(t, p.KeepFinished(t.Context(), time.Second, 100))
			id := p.enqueue(value)
			p.work(succeedAsNamed)
			r.Elapse(4 * time.Second)
			require.Equal(t, queue.Succeeded, p.get(id).State)
			require.Equal(t, 1, r.count("process"))
		})
	}
}

func TestJobsAreRecordedForTheLongestAge(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		require.NoError(t, p.KeepFinished(t.Context(), math.MaxInt64, 100))
		ids := []queue.ID{p.enqueue("plain"), p.enqueue("tx")}
		p.work(succeedAsNamed)
		r.Elapse(time.Second)
		for _, id := range ids {
			require.Equal(t, queue.Succeeded, p.get(id).State)
		}
	})
}

// The signal reaches a worker that is already writing the job's success.
func TestCancelOfAPackedJobAgreesWithTheRecord(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		operator := r.open()
		require.NoError(t, operator.KeepFinished(t.Context(), time.Hour, 100))
		id := operator.pack("first", "second")[0]
		slow := r.openIntercepted(func(req any, send func() error) error {
			if putsPage(req) {
				r.Elapse(2 * time.Second)
			}
			return send()
		})
		slow.work(succeedAsNamed)
		r.Elapse(time.Second)
		require.Equal(t, queue.Running, operator.get(id).State)
		require.ErrorIs(t, operator.Cancel(t.Context(), id), queue.ErrNotFound)
		require.Equal(t, queue.Succeeded, operator.get(id).State)
	})
}

func TestCancelRecordsAPackedJobOfADeadWorker(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		operator, worker := r.open(), r.open()
		require.NoError(t, operator.KeepFinished(t.Context(), time.Hour, 100))
		ids := operator.pack("canceled", "spared")
		stop := worker.work(func(ctx context.Context, _ *queue.Job[string]) error {
			<-ctx.Done()
			return ctx.Err()
		})
		r.Elapse(time.Second)
		worker.cut(time.Minute)
		r.Elapse(30 * time.Second)

		require.NoError(t, operator.Cancel(t.Context(), ids[0]))
		require.Equal(t, queue.Canceled, operator.get(ids[0]).State)
		require.Equal(t, queue.Ready, operator.get(ids[1]).State)
		r.Elapse(time.Minute)
		stop()
	})
}

// The promised copy needs no record, and has what the record would have, except the payload and the headers.
func TestKeptResultDescribesItsJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(every(time.Second))
		id := p.enqueue("payload", queue.KeepResult(time.Hour), queue.Header("name", "value"), queue.Group("g"))
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			r.Elapse(time.Second)
			if j.Attempt == 1 {
				return errors.New("not yet")
			}
			return j.SetResult(strings.Repeat("x", 20<<10))
		})
		r.Elapse(10 * time.Second)
		info := p.get(id)
		require.Equal(t, []any{queue.Succeeded, "g", 1, "not yet"}, []any{info.State, info.Group, info.Attempts, info.LastError})
		require.Equal(t, time.Second, info.Ended.Sub(info.Started))
		require.Equal(t, info.Worker, info.History[0].Worker)
		require.Greater(t, len(info.Result), 20<<10)
		require.Empty(t, info.Payload)
		require.Empty(t, info.Header)
	})
}

// The result of a small job is larger than the job if it has the copy of its page.
func TestKeptResultsOfAFullBacklogFit(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const quota = 1 << 20
		r.Elapse(6 * time.Second) // a quota needs the cluster's version
		p := r.open()
		require.NoError(t, p.client.SetQuota(t.Context(), "q/", quota))
		items := make([]queue.Item[string], 50)
		for i := range items {
			items[i].Opts = []queue.EnqueueOption{queue.KeepResult(time.Hour)}
		}
		var err error
		for err == nil {
			_, err = p.EnqueueBatch(t.Context(), items...)
		}
		require.ErrorIs(t, err, client.ErrNoSpace)

		p.work(succeedAsNamed)
		r.Elapse(10 * time.Second)
		require.Zero(t, p.stats().Ready)
		quotas, err := p.client.QuotasOf(t.Context(), "q/")
		require.NoError(t, err)
		require.Less(t, quotas[0].Used, int64(quota))
	})
}
