package queue_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/internal/testing/leasetest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// reopen returns the process with another Queue value.
func (p *process) reopen(opts ...queue.Option) *process {
	q, err := queue.Open[string](p.rig.t.Context(), p.client, "q", opts...)
	require.NoError(p.rig.t, err)
	return &process{Queue: q, rig: p.rig, client: p.client, cut: p.cut}
}

// keys returns the queue's keys that have a prefix.
func (p *process) keys(prefix string) []client.KV {
	res, err := p.client.Get(p.rig.t.Context(), "q/q/"+prefix, client.Prefix())
	require.NoError(p.rig.t, err)
	return res.KVs
}

func TestCallerMayReuseItsBuffer(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		ctx, c, buffer := t.Context(), r.Client(), []byte("a")
		replace := queue.WithEnqueueMiddleware(func(next queue.EnqueueFunc) queue.EnqueueFunc {
			return func(ctx context.Context, jobs []*queue.Outgoing) error {
				jobs[0].Payload = buffer
				return next(ctx, jobs)
			}
		})
		for name, opt := range map[string]queue.Option{"plain": queue.WithShards(1), "middleware": replace} {
			q, err := queue.Open[[]byte](ctx, c, name, queue.WithCodec(client.Raw()), opt)
			require.NoError(t, err)
			p, err := q.Producer()
			require.NoError(t, err)
			require.NoError(t, c.Update(ctx, func(tx *client.Tx) error {
				buffer[0] = 'a'
				require.NoError(t, errorOf(p.Send(ctx, buffer)))
				require.NoError(t, errorOf(q.EnqueueTx(tx, buffer)))
				buffer[0] = 'b'
				return nil
			}))
			require.NoError(t, p.Close(ctx))
			var stored []string
			for job, err := range q.Items(ctx, queue.Filter{}) {
				require.NoError(t, err)
				stored = append(stored, string(job.Payload))
			}
			require.Equal(t, []string{"a", "a"}, stored, name)
		}
	})
}

// Whatever happens to the queue between EnqueueTx and the commit, the caller runs once and its jobs run in order.
//
// Guarantee of recipes/queue: Slow transactions.
func TestSlowTransactionCommitsItsJobs(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(t *testing.T, other *process){
		"the mark passes": func(_ *testing.T, other *process) {
			for range 30 {
				other.enqueue("other", queue.Group("g"))
				other.rig.Elapse(5 * time.Second)
			}
		},
		"resharded": func(t *testing.T, other *process) { require.NoError(t, other.Reshard(t.Context(), 3)) },
		"packed":    func(_ *testing.T, other *process) { other.pack("other", "other") },
		"compacted": func(t *testing.T, other *process) {
			other.pack("other", "other")
			require.NoError(t, other.client.Compact(t.Context(), other.client.Seen()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p, other := r.open(queue.WithShards(1)), r.open()
				ran := make(chan string, 2)
				other.work(func(_ context.Context, j *queue.Job[string]) error {
					if j.Value != "other" {
						ran <- j.Value
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				var last queue.ID
				require.NoError(t, p.client.Update(ctx, func(tx *client.Tx) (err error) {
					require.Equal(t, 1, r.add("runs", 1))
					require.NoError(t, errorOf(p.EnqueueTx(tx, "first", queue.Group("g"), queue.Unique("k", queue.Window(time.Second)))))
					require.ErrorIs(t, errorOf(p.reopen().EnqueueTx(tx, "again", queue.Unique("k"))), queue.ErrDuplicate)
					last, err = p.reopen().EnqueueTx(tx, "second", queue.Group("g"), queue.KeepResult(time.Minute))
					meanwhile(t, other)
					require.NoError(t, other.Pause(ctx))
					return err
				}))
				require.Equal(t, last, p.get(last).ID)
				require.NoError(t, p.Resume(ctx))
				require.NoError(t, errorOf(p.Wait(ctx, last)))
				require.Equal(t, []string{"first", "second"}, []string{<-ran, <-ran})
			})
		})
	}
}

func TestTransactionLearnsThatItsUniqueKeyWasTaken(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		err := p.client.Update(t.Context(), func(tx *client.Tx) error {
			_, err := p.EnqueueTx(tx, "late", queue.Unique("k"))
			if r.add("runs", 1) == 1 {
				p.enqueue("early", queue.Unique("k"))
			}
			return err
		})
		require.ErrorIs(t, err, queue.ErrDuplicate)
		require.Equal(t, 2, r.count("runs"))
		require.Equal(t, 1, p.stats().Ready)
	})
}

// Guarantee of recipes/queue: Repeated opens.
func TestManyOpensLeaveNoMoreThanOne(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		request := func(i int) {
			q := p.reopen(queue.WithMaxLength(1000), queue.WithShards(2))
			q.enqueue("plain")
			q.enqueue("windowed", queue.Unique(fmt.Sprint(i), queue.Window(24*time.Hour)))
		}
		left := func() [2]int {
			leases, err := p.client.Leases(t.Context())
			require.NoError(t, err)
			return [2]int{len(p.keys("p/")), len(leases)}
		}
		request(0)
		one, goroutines := left(), bubble.Goroutines()
		for i := range 300 {
			request(1 + i)
		}
		require.Equal(t, one, left(), "keys and leases")
		require.InDelta(t, goroutines, bubble.Goroutines(), 10, "those of the member vary a little")
		require.Equal(t, 1, strings.Count(r.logged(), "another number of shards"))

		r.Elapse(3 * time.Minute)
		require.Len(t, p.keys("p/"), 1, "the window's deadline stays, and the idle writers are gone")
		request(301)
		require.Equal(t, one, left())
	})
}

// Guarantee of recipes/queue: Repeated opens.
func TestMaxLengthHoldsOverOpens(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		var opened []*process
		for range 50 {
			opened = append(opened, p.reopen(queue.WithMaxLength(10)))
		}
		var wg sync.WaitGroup
		for _, q := range opened {
			wg.Go(func() {
				if _, err := q.Enqueue(t.Context(), "job"); err != nil {
					assert.ErrorIs(t, err, queue.ErrFull)
				}
			})
		}
		wg.Wait()
		require.Equal(t, 10, p.stats().Ready)
	})
}

// Guarantee of recipes/queue: Repeated opens.
func TestRateHoldsOverCallsAndOpens(t *testing.T) {
	t.Parallel()
	rate := queue.WithRate(1, 2)
	for name, pull := range map[string]func(t *testing.T, p *process){
		"Receive": func(t *testing.T, p *process) {
			jobs, done, err := p.Receive(t.Context(), 1, rate)
			require.NoError(t, err)
			defer done()
			require.NoError(t, jobs[0].Ack(t.Context()))
		},
		"Jobs": func(t *testing.T, p *process) {
			for d, err := range p.Jobs(t.Context(), rate) {
				require.NoError(t, err)
				require.NoError(t, d.Ack(t.Context()))
				break
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				for range 6 {
					p.enqueue("job")
				}
				began := time.Now()
				for range 6 {
					pull(t, p.reopen())
				}
				require.InDelta(t, 4.25, time.Since(began).Seconds(), 0.25, "a burst of two, and then one a second")
			})
		})
	}
}

// everyEnqueue has the ways to add one job that return its outcome.
var everyEnqueue = map[string]func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error{
	"Enqueue": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		return errorOf(p.Enqueue(ctx, "job", opts...))
	},
	"WaitForRoom": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		return errorOf(p.Enqueue(ctx, "job", append(opts, queue.WaitForRoom())...))
	},
	"EnqueueTx": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		return p.client.Update(ctx, func(tx *client.Tx) error { return errorOf(p.EnqueueTx(tx, "job", opts...)) })
	},
	"Producer": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		producer, err := p.Producer()
		require.NoError(p.rig.t, err)
		sent, err := producer.Send(ctx, "job", opts...)
		require.NoError(p.rig.t, err)
		require.NoError(p.rig.t, producer.Close(ctx), "a duplicate is no loss")
		return errorOf(sent.Wait(ctx))
	},
}

func TestRepeatedEnqueueFindsItsJobInAFullQueue(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithMaxLength(1))
		first := p.enqueue("job", queue.Unique("k"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for name, enqueue := range everyEnqueue {
			var duplicate *queue.DuplicateError
			require.ErrorAs(t, enqueue(ctx, p, queue.Unique("k")), &duplicate, name)
			require.Equal(t, []queue.ID{first}, duplicate.Jobs, name)
		}
		require.ErrorIs(t, errorOf(p.Enqueue(ctx, "job", queue.Unique("other"))), queue.ErrFull)
	})
}

// Guarantee of recipes/queue: Windows.
func TestLeaderChangeDoesNotStretchAWindow(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		for name, enqueue := range everyEnqueue {
			window := queue.Unique(name, queue.Window(10*time.Second))
			require.NoError(t, enqueue(ctx, p, window), name)
			r.Elapse(9 * time.Second)
			leasetest.ChangeLeader(t, p.client, "q/q/p/window/")
			require.ErrorIs(t, enqueue(ctx, r.open(), window), queue.ErrDuplicate, name)
			r.Elapse(2100 * time.Millisecond)
			require.NoError(t, enqueue(ctx, r.open(), window), name)
			require.ErrorIs(t, enqueue(ctx, p, window), queue.ErrDuplicate, name)
			r.Elapse(15 * time.Second)
		}
	})
}

func TestLongestDurationsMeanForever(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open(queue.WithShards(1))
		never := []queue.ID{
			p.enqueue("never", queue.Delay(math.MaxInt64)),
			p.enqueue("never", queue.At(time.Unix(math.MaxInt64, 0))),
			p.enqueue("never", queue.At(time.UnixMilli(math.MaxInt64))),
			p.enqueue("never"),
		}
		require.NoError(t, p.Reschedule(ctx, never[3], time.Unix(math.MaxInt64/2, 0)))
		opts := []queue.EnqueueOption{
			queue.Unique("k", queue.Window(math.MaxInt64)), queue.KeepResult(math.MaxInt64), queue.TTL(math.MaxInt64), queue.Timeout(math.MaxInt64),
		}
		kept := p.enqueue("now", append(opts, queue.At(time.Unix(math.MinInt64/3, 0)))...)
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			r.add(j.Value, 1)
			return ctx.Err()
		})
		r.Elapse(time.Minute)
		require.Equal(t, []int{1, 0}, []int{r.count("now"), r.count("never")})
		require.Equal(t, len(never), p.stats().Delayed)
		require.NoError(t, errorOf(p.Wait(ctx, kept)))
		require.ErrorIs(t, errorOf(p.Enqueue(ctx, "again", opts...)), queue.ErrDuplicate)
	})
}

func TestFlushReportsALostJobOnce(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		producer, err := p.reopen(queue.MustExist()).Producer()
		require.NoError(t, err)
		require.NoError(t, queue.Delete(ctx, p.client, "q"))
		require.NoError(t, errorOf(producer.Send(ctx, "lost")))
		r.Elapse(time.Second)
		p.enqueue("creates the queue again")
		require.NoError(t, errorOf(producer.Send(ctx, "stored")))
		require.ErrorIs(t, producer.Flush(ctx), queue.ErrNoQueue)
		require.NoError(t, producer.Close(ctx))
		require.Equal(t, 2, p.stats().Ready)
	})
}

func TestFlushRepeatsAFailureUntilACommitSucceeds(t *testing.T) {
	t.Parallel()
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		producer, err := p.reopen(queue.MustExist()).Producer()
		require.NoError(t, err)
		require.NoError(t, queue.Delete(ctx, p.client, "q"))
		require.NoError(t, errorOf(producer.Send(ctx, "lost")))
		for range 2 {
			require.ErrorIs(t, producer.Flush(ctx), queue.ErrNoQueue)
		}
		p.enqueue("creates the queue again")
		require.NoError(t, errorOf(producer.Send(ctx, "stored")))
		require.NoError(t, producer.Flush(ctx))
		require.NoError(t, producer.Close(ctx))
	})
}

func TestLargeJobsAreListedAndPurgedInSmallPages(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it needs 12 MiB of jobs")
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const jobs = 24
		ctx := t.Context()
		cluster := servertest.One(t)
		c := fixture.NewClient(t, cluster.Endpoints(), client.Config{
			RequestTimeout: time.Minute,
			DialOptions:    []grpc.DialOption{grpc.WithUnaryInterceptor(limitResponses(10 << 20))},
		})
		q, err := queue.Open[[]byte](ctx, c, "q", queue.WithCodec(client.Raw()))
		require.NoError(t, err)
		for range jobs {
			require.NoError(t, errorOf(q.Enqueue(ctx, make([]byte, 512<<10))))
		}
		listed := 0
		for _, err := range q.Items(ctx, queue.Filter{}) {
			require.NoError(t, err)
			listed++
		}
		require.Equal(t, jobs, listed)
		purged, err := q.Purge(ctx, queue.Filter{})
		require.NoError(t, err)
		require.Equal(t, jobs, purged)
	})
}

// limitResponses fails a call whose response is larger than limit.
func limitResponses(limit int) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if err := invoke(ctx, method, req, resp, conn, opts...); err != nil {
			return err
		}
		if size := proto.Size(resp.(proto.Message)); size > limit {
			return fmt.Errorf("response has %d bytes", size)
		}
		return nil
	}
}
