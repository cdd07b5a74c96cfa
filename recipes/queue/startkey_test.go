package queue_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func untilStart(key string) queue.EnqueueOption { return queue.Unique(key, queue.Start()) }

// holder returns the job that has a unique key, or "". It leaves the key as it is.
func (p *process) holder(key string) queue.ID {
	tx := p.client.Begin(p.rig.t.Context())
	_, err := p.EnqueueTx(tx, "probe", untilStart(key))
	if err == nil {
		return ""
	}
	var duplicate *queue.DuplicateError
	if !assert.ErrorAs(p.rig.t, err, &duplicate) {
		return ""
	}
	return duplicate.Jobs[0]
}

// Jobs wait behind a long one, after short ones that make their workers claim ahead.
//
// Guarantee of recipes/queue: Keys until the start.
func TestJobKeepsItsKeyUntilItStarts(t *testing.T) {
	for name, c := range map[string]struct {
		run     []queue.RunOption
		enqueue []queue.EnqueueOption
	}{
		"no free slot": {run: []queue.RunOption{queue.WithConcurrency(1)}},
		"its group":    {enqueue: []queue.EnqueueOption{queue.Group("g")}},
		"a rate":       {run: []queue.RunOption{queue.WithRate(20, 1)}},
		"a fleet rate": {run: []queue.RunOption{queue.WithFleetRate(20, 1)}},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(2))
				for range 40 {
					p.enqueue("short", c.enqueue...)
				}
				waiting := make(map[string]queue.ID)
				for i := range 6 {
					key := fmt.Sprint(i)
					p.enqueue("long", c.enqueue...)
					waiting[key] = p.enqueue(key, append(c.enqueue, untilStart(key))...)
				}
				for range 2 {
					r.open().work(func(_ context.Context, j *queue.Job[string]) error {
						r.add(j.Value, 1)
						if waiting[j.Value] != "" {
							assert.Empty(t, p.holder(j.Value), "the handler has begun")
						}
						r.Elapse(map[string]time.Duration{"short": time.Millisecond, "long": 700 * time.Millisecond}[j.Value])
						return nil
					}, c.run...)
				}
				r.Elapse(time.Microsecond) // so that no job starts while the keys are read
				for range 300 {
					for key, id := range waiting {
						require.Equal(t, r.count(key) == 0, p.holder(key) == id, "key %s", key)
					}
					r.Elapse(20 * time.Millisecond)
				}
				for key := range waiting {
					require.Equal(t, 1, r.count(key))
				}
			})
		})
	}
}

// openWithLostClaim opens the queue on a client whose first claim is executed, and has no response. meanwhile is called
// before the client learns that.
func (r *rig) openWithLostClaim(meanwhile func()) *process {
	var claimed atomic.Bool
	putsJournal := func(op *pb.RequestOp) bool { return strings.HasPrefix(string(op.GetRequestPut().GetKey()), "q/q/j/") }
	p := r.connect(grpc.WithUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, cc, opts...)
			txn, _ := req.(*pb.TxnRequest)
			if !hasOp(txn, putsJournal) || claimed.Swap(true) {
				return err
			}
			meanwhile()
			r.Elapse(time.Second)
			return conformance.BrokenConnection(opts)
		}))
	var err error
	p.Queue, err = queue.Open[string](r.t.Context(), p.client, "q")
	require.NoError(r.t, err)
	return p
}

func TestClaimedJobThatDoesNotStartGetsItsKeyBack(t *testing.T) {
	for _, name := range []string{"pause", "shutdown", "Receive ends", "the key is taken"} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				holder := p.enqueue("job", untilStart("k"))
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				worker := r.openWithLostClaim(func() {
					switch name {
					case "pause":
						assert.NoError(t, p.Pause(ctx))
						time.AfterFunc(5*time.Second, stop)
					case "the key is taken":
						holder = p.enqueue("newer", untilStart("k"))
						stop()
					default:
						stop()
					}
				})
				if name == "Receive ends" {
					_, _, err := worker.Receive(ctx, 1)
					require.ErrorIs(t, err, context.Canceled)
				} else {
					require.NoError(t, worker.Run(ctx, r.holding(nil)))
				}
				require.Zero(t, r.count("job"))
				require.Equal(t, holder, p.holder("k"))

				require.NoError(t, p.Resume(t.Context()))
				removed, err := p.CancelUnique(t.Context(), "k")
				require.NoError(t, err)
				require.True(t, removed)
				p.work(r.holding(nil))
				r.Elapse(5 * time.Second)
				require.Equal(t, name == "the key is taken", r.count("job") == 1)
				require.Empty(t, p.keysBelow("i/", "j/", "u/"))
			})
		})
	}
}

// Only a job that has never begun gets its key back.
func TestReturnedJobAndItsKey(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		id := p.enqueue("job", untilStart("k"))
		finish := func(result error) {
			deliveries, done, err := p.Receive(t.Context(), 1)
			require.NoError(t, err)
			defer done()
			require.Empty(t, p.holder("k"))
			require.Equal(t, 1, deliveries[0].Attempt)
			require.NoError(t, deliveries[0].Finish(t.Context(), result))
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond) // while Receive waits for a second job
		defer cancel()
		_, _, err := p.Receive(ctx, 2)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 1, r.count("process"))
		require.Equal(t, id, p.holder("k"))

		finish(queue.ErrNotStarted)
		require.Equal(t, id, p.holder("k"))
		finish(queue.Snooze(0))
		require.Empty(t, p.holder("k"))
		finish(queue.ErrNotStarted)
		require.Empty(t, p.holder("k"), "it has started before")
	})
}

func TestErrNotStartedUsesNoAttempt(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxAttempts(1))
		id := p.enqueue("job", untilStart("k"))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		require.NoError(t, p.Run(ctx, func(context.Context, *queue.Job[string]) error {
			stop()
			return queue.ErrNotStarted
		}))
		require.Equal(t, id, p.holder("k"))
		require.Equal(t, queue.Ready, p.get(id).State)
		require.Zero(t, p.get(id).Attempts)
	})
}
