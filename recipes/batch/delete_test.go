package batch_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (r *rig) purgeLetters() { must(r.q.Purge(r.ctx, queue.Filter{State: queue.Dead})) }

func (r *rig) letters() int { return len(r.keys("q/resize/x/")) }

// requireNoRemains requires that no batch is left, and nothing of a job in the queue.
func (r *rig) requireNoRemains() {
	r.t.Helper()
	require.Equal(r.t, []string{sweeperKey}, r.keys("batch/"))
	require.Empty(r.t, r.keys("q/resize/i/"))
	require.Empty(r.t, r.keys("q/resize/x/"))
	require.Empty(r.t, r.keys("q/resize/r/0"), "results")
}

// openWithTxnHook opens the set with another client, which calls before ahead of each transaction. An error refuses that.
func (r *rig) openWithTxnHook(before func(*pb.TxnRequest) error) *batch.Set[string] {
	intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok {
			if err := before(txn); err != nil {
				return err
			}
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	c, _ := r.member.ClientWith(client.Config{Namespace: namespace, DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)}})
	return must(batch.Open[string](r.ctx, c, "albums"))
}

func hasPut(txn *pb.TxnRequest) bool {
	return slices.ContainsFunc(txn.Success, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil })
}

// Guarantee of recipes/batch: No remains.
func TestDeleteRemovesDeadAndRedrivenJobs(t *testing.T) {
	for name, opts := range map[string][]batch.Option{"plain": nil, "retryable": {batch.AllowRetry()}} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.open(opts...)
				r.run()
				stop := r.work(new(outage).handle)
				other := must(r.q.Enqueue(r.ctx, 0))
				r.start("a", items(4)...)
				r.finish("a")
				stop()
				require.Equal(t, 1, must(r.q.Dead().Redrive(r.ctx, collect(r.set.Failures(r.ctx, "a"))[0].Job)))

				require.NoError(t, r.set.Delete(r.ctx, "a"))
				require.NoError(t, r.q.Cancel(r.ctx, other), "the letter that is in no batch")
				r.requireNoRemains()
			})
		})
	}
}

func TestDeleteRemovesManyDeadLetters(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.failBatch(items(testrun.Size(200, 5000, 5000)))
		require.NoError(t, r.set.Delete(r.ctx, "a"))
		r.requireNoRemains()
	})
}

// A retry runs before each transaction of Delete in turn. A full etcd refuses Delete's puts, and has room again for the retry.
//
// Guarantee of recipes/batch: No remains.
func TestDeleteOrRetryWins(t *testing.T) {
	for name, full := range map[string]bool{"with room": false, "full": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.open(batch.AllowRetry())
				r.run()
				retriesWon, retriesLost := 0, 0
				for turn := 1; ; turn++ {
					stop := r.work(new(outage).handle)
					r.start("a", items(4)...)
					r.finish("a")
					stop()

					txns := 0
					var retryErr error
					deleteErr := r.openWithTxnHook(func(txn *pb.TxnRequest) error {
						txns++
						if txns == turn {
							_, retryErr = r.set.Retry(r.ctx, "a")
						}
						if full && hasPut(txn) {
							return rpctypes.ErrGRPCNoSpace
						}
						return nil
					}).Delete(r.ctx, "a")
					if txns < turn {
						break
					}
					if retryErr == nil {
						retriesWon++
						require.ErrorIs(t, deleteErr, batch.ErrBusy)
						stop := r.work(succeed)
						require.Equal(t, counts{succeeded: 4}, countsOf(r.finish("a").Status))
						stop()
						deleteErr = r.set.Delete(r.ctx, "a")
					} else {
						retriesLost++
						require.NotErrorIs(t, retryErr, client.ErrUncertain)
					}
					require.NoError(t, deleteErr)
					r.requireNoRemains()
				}
				require.Positive(t, retriesWon)
				require.Positive(t, retriesLost)
			})
		})
	}
}

func TestInterruptedDeleteIsContinued(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.failBatch(items(6))
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		crashing := r.openWithTxnHook(func(*pb.TxnRequest) error {
			if r.letters() < 3 {
				cancel()
			}
			return nil
		})
		require.ErrorIs(t, crashing.Delete(ctx, "a"), client.ErrUncertain)
		require.Equal(t, 2, r.letters())
		require.False(t, must(r.set.Status(r.ctx, "a")).Retryable)
		r.refuseRetry("a", batch.ErrNotRetryable, "deletion has begun")

		require.NoError(t, r.set.Delete(r.ctx, "a"))
		r.requireNoRemains()
	})
}

// Another process replaces the batch before each transaction of Delete in turn.
func TestSlowDeleteLeavesTheLettersOfALaterBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.failBatch(items(2))
		for turn := 2; ; turn++ { // the first transaction reads the batch
			txns := 0
			slow := r.openWithTxnHook(func(*pb.TxnRequest) error {
				txns++
				if txns == turn {
					assert.NoError(t, r.set.Delete(r.ctx, "a"))
					r.start("a", items(2)...)
					r.finish("a")
				}
				return nil
			})
			txns = 0
			require.NoError(t, slow.Delete(r.ctx, "a"))
			if txns < turn {
				return
			}
			require.True(t, must(r.set.Status(r.ctx, "a")).Retryable)
			require.Equal(t, 1, r.letters())
		}
	})
}

func TestBatchOutlastsItsKeepWhileItHasALetter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.failBatch(items(4), batch.WithKeep(time.Second))
		time.Sleep(time.Minute)
		require.Equal(t, 2, r.letters())

		o.repaired.Store(true)
		require.Equal(t, 2, must(r.set.Retry(r.ctx, "a")))
		require.NoError(t, r.finish("a").Err())
		time.Sleep(20 * time.Second)
		r.requireNoRemains()
	})
}

func TestBatchOutlastsItsKeepWhileARedrivenJobWaits(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.failBatch(items(1), batch.WithKeep(time.Second)).repaired.Store(true)
		require.NoError(t, r.q.Pause(r.ctx))
		time.Sleep(time.Minute)
		must(r.q.Redrive(r.ctx, queue.Filter{State: queue.Dead}))
		time.Sleep(time.Minute)
		require.Equal(t, counts{failed: 1}, r.counts("a"))

		require.NoError(t, r.q.Resume(r.ctx))
		time.Sleep(10 * time.Second)
		r.requireNoRemains()
	})
}

func TestBatchesWithLettersAreCheckedCheaply(t *testing.T) {
	const batches = 10
	inBubble(t, func(t *testing.T, r *rig) {
		r.open(batch.WithKeep(time.Second))
		r.run()
		stop := r.work(new(outage).handle)
		for i := range batches {
			r.start(strconv.Itoa(i), items(20)...)
		}
		time.Sleep(time.Minute)
		stop()
		r.start("healthy")
		time.Sleep(15 * time.Second)
		require.Equal(t, batches, must(r.set.Stats(r.ctx)).Ended)

		r.traffic.Keys.Store(0)
		time.Sleep(30 * time.Second)
		require.Less(t, r.traffic.Keys.Load(), int64(20*batches), "ten checks read each expiry, and no job")
	})
}

// Guarantee of recipes/batch: No remains.
func TestReusingAnExpiredIDRemovesItsLetters(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.failBatch(items(4), batch.WithKeep(time.Second))
		time.Sleep(time.Minute)
		require.NoError(t, r.create("a", "next night"))
		require.Equal(t, "next night", r.followUp().Data)
		require.Zero(t, r.letters())
	})
}

func TestQueuesThatKeepFinishedJobs(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		followUps := must(queue.Open[batch.Ended[string]](r.ctx, r.c, batch.FollowUpQueue("albums")))
		require.NoError(t, followUps.KeepFinished(r.ctx, time.Hour, 1000))
		require.NoError(t, r.q.KeepFinished(r.ctx, time.Hour, 1000))
		r.open(batch.AllowRetry(), batch.WithKeep(time.Minute))
		r.run()
		r.start("a", items(3)...)
		canceled := collect(r.q.Items(r.ctx, queue.Filter{}))
		i := slices.IndexFunc(canceled, func(job queue.Info) bool { return string(job.Payload) == "2" })
		require.NoError(t, r.q.Cancel(r.ctx, canceled[i].ID))
		require.Equal(t, queue.Canceled, must(r.q.Get(r.ctx, canceled[i].ID)).State)
		r.work(discardFirst)
		require.Equal(t, counts{succeeded: 1, failed: 2}, countsOf(r.finish("a").Status))
		_, err := r.set.FollowUpJob(r.ctx, "a")
		require.ErrorIs(t, err, queue.ErrNotFound)
		r.refuseRetry("a", batch.ErrNotRetryable, "was removed")

		require.NoError(t, r.q.Pause(r.ctx))
		time.Sleep(time.Second)
		must(r.q.Redrive(r.ctx, queue.Filter{State: queue.Dead}))
		must(r.q.Purge(r.ctx, queue.Filter{}))
		time.Sleep(70 * time.Second)
		r.requireNoRemains()
	})
}

// All dead letters are redriven before each transaction of Delete in turn.
//
// Guarantee of recipes/batch: No remains.
func TestDeleteRemovesJobsThatAreRedrivenMeanwhile(t *testing.T) {
	for name, size := range map[string]int{"few": 4, "many": 140} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.open(batch.AllowRetry())
				r.run()
				jobs := items(size)
				jobs[0].Opts = []queue.EnqueueOption{queue.Unique("first")}
				jobs[2].Opts = []queue.EnqueueOption{queue.Group("third")}
				for turn := 1; ; turn++ {
					stop := r.work(new(outage).handle)
					r.start("a", jobs...)
					r.finish("a")
					stop()

					txns := 0
					require.NoError(t, r.openWithTxnHook(func(*pb.TxnRequest) error {
						txns++
						if txns == turn {
							must(r.q.Redrive(r.ctx, queue.Filter{State: queue.Dead}))
						}
						return nil
					}).Delete(r.ctx, "a"))
					r.requireNoRemains()
					_, err := r.q.GetUnique(r.ctx, "first")
					require.ErrorIs(t, err, queue.ErrNotFound)
					if txns < turn {
						return
					}
				}
			})
		})
	}
}
