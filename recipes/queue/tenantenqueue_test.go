package queue_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// storedConfig returns the queue's configuration.
func (p *process) storedConfig() *schema.Config {
	conf, err := store.ParseConfig(store.KV(p.keys(schema.ConfigKey)[0]))
	require.NoError(p.rig.t, err)
	return &conf
}

// registerOldWorker stores the key of a worker of release 0.8.0.
func (p *process) registerOldWorker() (leave func()) {
	ctx, key := p.rig.t.Context(), "q/q/"+schema.WorkerKey("old")
	_, err := p.client.Put(ctx, key, []byte(`{"version":2,"host":"web-7","pid":4711,"concurrency":1}`))
	require.NoError(p.rig.t, err)
	return func() {
		_, err := p.client.Delete(ctx, key)
		require.NoError(p.rig.t, err)
	}
}

// drainTenants runs the ready jobs, and returns their tenants by value.
func (p *process) drainTenants() map[string]string {
	var mu sync.Mutex
	tenants := make(map[string]string)
	stop := p.work(func(_ context.Context, j *queue.Job[string]) error {
		mu.Lock()
		defer mu.Unlock()
		assert.NotContains(p.rig.t, tenants, j.Value)
		tenants[j.Value] = j.Tenant
		return nil
	})
	p.rig.Elapse(3 * time.Second)
	stop()
	return tenants
}

// aroundConfigWrite returns an option with which around sends the client's first write of a configuration that allows tenants.
func aroundConfigWrite(around func(send func() error) error) grpc.DialOption {
	var once sync.Once
	intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		send := func() error { return invoke(ctx, method, req, reply, cc, opts...) }
		txn, _ := req.(*pb.TxnRequest)
		first := false
		for _, op := range txn.GetSuccess() {
			if strings.HasPrefix(string(op.GetRequestPut().GetValue()), `{"version":2,"first"`) {
				once.Do(func() { first = true })
			}
		}
		if first {
			return around(send)
		}
		return send()
	}
	return grpc.WithChainUnaryInterceptor(intercept)
}

// waysToAddAJob add one job with the value "job".
var waysToAddAJob = map[string]func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error{
	"Enqueue": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		_, err := p.Enqueue(ctx, "job", opts...)
		return err
	},
	"Replace": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		_, err := p.Enqueue(ctx, "job", append(opts, queue.Unique("key"), queue.Replace())...)
		return err
	},
	"Window": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		_, err := p.Enqueue(ctx, "job", append(opts, queue.Unique("key", queue.Window(time.Hour)))...)
		return err
	},
	"EnqueueBatch": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		_, err := p.EnqueueBatch(ctx, queue.Item[string]{Value: "job", Opts: opts})
		return err
	},
	"EnqueueTx": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		tx := p.client.Begin(ctx) // which, unlike Update, hides no conflict
		if _, err := p.EnqueueTx(tx, "job", opts...); err != nil {
			return err
		}
		_, err := tx.Commit(ctx)
		return err
	},
	"Producer": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		producer, err := p.Producer()
		require.NoError(p.rig.t, err)
		if _, err := producer.Send(ctx, "job", opts...); err != nil {
			return err
		}
		return producer.Close(ctx)
	},
	"Cron": func(ctx context.Context, p *process, opts ...queue.EnqueueOption) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return p.Cron(ctx, queue.Cron[string]{Name: "entry", Schedule: "@every 45s", Opts: opts, SkipIfUnfinished: true,
			Job: func(time.Time) string { return "job" }})
	},
}

// recreate deletes the queue, and creates it with other shards.
func (r *rig) recreate() {
	require.NoError(r.t, queue.Delete(r.t.Context(), r.Client(), "q"))
	r.open(queue.WithShards(3))
}

// queueChanges are made by another process, so the producer's configuration is outdated.
var queueChanges = map[string]func(r *rig){
	"none":      func(*rig) {},
	"resharded": func(r *rig) { require.NoError(r.t, r.open().Reshard(r.t.Context(), 3)) },
	"limited": func(r *rig) {
		require.NoError(r.t, r.open().SetTenantLimits(r.t.Context(), queue.TenantLimits{Running: 1}))
	},
	"deleted":   func(r *rig) { require.NoError(r.t, queue.Delete(r.t.Context(), r.Client(), "q")) },
	"recreated": (*rig).recreate,
}

func TestEveryWayEnqueuesTheFirstTenant(t *testing.T) {
	t.Parallel()
	for way, enqueue := range waysToAddAJob {
		for name, change := range queueChanges {
			t.Run(way+"/"+name, func(t *testing.T) {
				withRig(t, func(t *testing.T, r *rig) {
					// The change comes between the producer's read of the configuration and its write.
					p := r.connect(aroundConfigWrite(func(send func() error) error {
						change(r)
						return send()
					})).reopen(queue.WithShards(2))
					require.NoError(t, enqueue(t.Context(), p, queue.Tenant("ann")))
					require.Equal(t, map[string]string{"job": "ann"}, r.open().drainTenants())

					r.recreate() // the producer still has a configuration that allows tenants
					require.NoError(t, enqueue(t.Context(), p, queue.Tenant("bob")))
					require.True(t, p.storedConfig().HasTenants())
					require.Equal(t, map[string]string{"job": "bob"}, r.open().drainTenants())
				})
			})
		}
	}
}

func TestStagedJobsFollowAChangeOfTheQueue(t *testing.T) {
	t.Parallel()
	for name, change := range queueChanges {
		for _, when := range []string{"between the jobs", "before the commit"} {
			t.Run(name+"/"+when, func(t *testing.T) {
				withRig(t, func(t *testing.T, r *rig) {
					p := r.open(queue.WithShards(2))
					tx := p.client.Begin(t.Context())
					_, err := p.EnqueueTx(tx, "plain")
					require.NoError(t, err)
					if when == "between the jobs" {
						change(r)
					}
					id, err := p.EnqueueTx(tx, "job", queue.Tenant("ann"))
					require.NoError(t, err)
					if when == "before the commit" {
						change(r)
					}
					_, err = tx.Commit(t.Context())
					require.NoError(t, err)
					for _, item := range p.keys(schema.ItemPrefix) {
						require.True(t, p.storedConfig().Current(schema.ShardOf(strings.TrimPrefix(item.Key, "q/q/"))), item.Key)
					}
					require.Equal(t, "ann", p.get(id).Tenant)
					require.Equal(t, map[string]string{"plain": "", "job": "ann"}, r.open().drainTenants())
				})
			})
		}
	}
}

func TestOldWorkerRefusesTheFirstTenant(t *testing.T) {
	t.Parallel()
	for way, enqueue := range waysToAddAJob {
		t.Run(way, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				other := r.open(queue.WithShards(2))
				var leave func()
				p := r.connect(aroundConfigWrite(func(send func() error) error {
					leave = other.registerOldWorker() // after the check
					return send()
				})).reopen()
				err := enqueue(t.Context(), p, queue.Tenant("ann"))
				require.ErrorIs(t, err, queue.ErrMismatch)
				require.NotErrorIs(t, err, client.ErrUncertain)
				require.ErrorContains(t, err, `host "web-7", process 4711`)
				require.ErrorIs(t, p.SetTenantLimits(t.Context(), queue.TenantLimits{}), queue.ErrMismatch)
				require.ErrorIs(t, p.LimitTenant(t.Context(), "ann", queue.TenantLimits{Running: 1}), queue.ErrMismatch)
				require.False(t, p.storedConfig().HasTenants())
				require.Empty(t, p.keys(schema.ItemPrefix))

				leave()
				require.NoError(t, enqueue(t.Context(), p, queue.Tenant("ann")))
				require.Equal(t, map[string]string{"job": "ann"}, p.drainTenants())
			})
		})
	}
}

func TestRefusedTenantFailsNoOtherCallOfItsTransaction(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.registerOldWorker()
		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() {
				_, err := p.Enqueue(t.Context(), "plain")
				assert.NoError(t, err)
			})
			calls.Go(func() {
				_, err := p.Enqueue(t.Context(), "job", queue.Tenant("ann"))
				assert.ErrorIs(t, err, queue.ErrMismatch)
			})
		}
		calls.Wait()
		require.Len(t, p.keys(schema.ItemPrefix), 20)
	})
}

func TestRefusedJobLeavesTheConfigurationAlone(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, ann := t.Context(), queue.Tenant("ann")
		p := r.open(queue.WithMaxLength(1))
		for way, enqueue := range waysToAddAJob {
			for _, bad := range []queue.EnqueueOption{queue.Group("g"), queue.Priority(3), queue.Tenant(strings.Repeat("n", 257))} {
				require.ErrorIs(t, enqueue(ctx, p, ann, bad), queue.ErrOption, way)
			}
		}
		_, err := p.EnqueueBatch(ctx, queue.Item[string]{Opts: []queue.EnqueueOption{ann}}, queue.Item[string]{Value: strings.Repeat("x", 2<<20)})
		require.ErrorIs(t, err, queue.ErrTooLarge)
		p.enqueue("fills the queue")
		require.ErrorIs(t, waysToAddAJob["Enqueue"](ctx, p, ann), queue.ErrFull)
		require.ErrorIs(t, waysToAddAJob["EnqueueTx"](ctx, p, ann), queue.ErrFull)
		require.NoError(t, p.ResetTenantLimits(ctx, "ann"))
		require.NoError(t, p.ResumeTenant(ctx, "ann"))
		require.EqualValues(t, 1, p.keys(schema.ConfigKey)[0].Version)
	})
}

func TestHandlerStagesTheFirstTenantAndRepeatsIt(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		unchanged := func(next queue.EnqueueFunc) queue.EnqueueFunc { return next }
		p := r.open(queue.WithEnqueueMiddleware(unchanged))
		p.enqueue("job", queue.Group("ann"), queue.Unique("key"))
		var runs []string
		stop := p.work(func(_ context.Context, j *queue.Job[string]) (err error) {
			runs = append(runs, j.Group+"/"+j.Tenant)
			switch len(runs) {
			case 1:
				_, err = p.Repeat(j, queue.Tenant(j.Group))
			case 2:
				_, err = p.Repeat(j)
			case 3:
				_, err = p.Repeat(j, queue.Group("g"))
			}
			return err
		})
		r.Elapse(time.Second)
		stop()
		require.Equal(t, []string{"ann/", "/ann", "/ann", "g/"}, runs)
		require.Empty(t, p.keys(schema.ItemPrefix))
	})
}

// enqueueAway enqueues jobs of a tenant without limits, until one is outside its home. It cancels the others.
func (p *process) enqueueAway(tenant string, opts ...queue.EnqueueOption) queue.ID {
	home := p.storedConfig().Home(schema.TenantHash(tenant))
	for range 100 {
		id := p.enqueue("away", append(opts, queue.Tenant(tenant))...)
		if shard, _, _, _ := schema.ParseJobID(string(id)); shard != home {
			return id
		}
		require.NoError(p.rig.t, p.Cancel(p.rig.t.Context(), id))
		p.rig.Elapse(10 * time.Millisecond)
	}
	p.rig.t.Fatal("all jobs went to the home")
	return ""
}

// requireAtHome requires that all items are in a tenant's home.
func (p *process) requireAtHome(tenant string, items int) {
	home := p.storedConfig().Home(schema.TenantHash(tenant))
	require.Len(p.rig.t, p.keys(schema.ItemsOf(home)), items)
	require.Len(p.rig.t, p.keys(schema.ItemPrefix), items)
}

func TestUniqueKeyFindsAForwardedJob(t *testing.T) {
	for name, due := range map[string]time.Duration{"ready": 0, "delayed": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				ctx, p := t.Context(), r.open(queue.WithShards(8))
				require.NoError(t, p.LimitTenant(ctx, "ann", queue.TenantLimits{Running: 1}))
				p.enqueue("blocks the tenant", queue.Tenant("ann"))
				stop := p.work(func(ctx context.Context, _ *queue.Job[string]) error {
					<-ctx.Done()
					return ctx.Err()
				}, queue.WithDrainTimeout(time.Millisecond))
				r.Elapse(time.Second)
				require.NoError(t, p.PauseTenant(ctx, "ann"))
				require.NoError(t, p.ResetTenantLimits(ctx, "ann"))
				replaced := p.enqueueAway("ann", queue.Unique("replaced"), queue.Delay(due))
				canceled := p.enqueueAway("ann", queue.Unique("canceled"), queue.Delay(due))
				require.NoError(t, p.LimitTenant(ctx, "ann", queue.TenantLimits{Running: 1}))
				require.NoError(t, p.ResumeTenant(ctx, "ann"))
				r.Elapse(3 * time.Second)
				p.requireAtHome("ann", 3)

				_, err := p.Enqueue(ctx, "duplicate", queue.Unique("replaced"))
				require.ErrorIs(t, err, queue.ErrDuplicate)
				p.enqueue("replacement", queue.Tenant("ann"), queue.Unique("replaced"), queue.Replace())
				removed, err := p.CancelUnique(ctx, "canceled")
				require.NoError(t, err)
				require.True(t, removed)
				for _, id := range []queue.ID{replaced, canceled} {
					_, err := p.Get(ctx, id)
					require.ErrorIs(t, err, queue.ErrNotFound)
				}
				p.requireAtHome("ann", 2)
				stop()
			})
		})
	}
}

func TestLetterOfALimitedTenantIsRedrivenToItsHome(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p := t.Context(), r.open()
		id := p.enqueueAway("ann")
		require.NoError(t, p.Bury(ctx, id))
		require.NoError(t, p.SetTenantLimits(ctx, queue.TenantLimits{Running: 1}))
		_, err := p.Dead().Redrive(ctx, id)
		require.NoError(t, err)
		p.requireAtHome("ann", 1)
		require.Equal(t, "ann", p.get(id).Tenant)
		require.Equal(t, map[string]string{"away": "ann"}, p.drainTenants())
	})
}

// The lines are longer than a page of the count, which a queue with chunks makes from the keys.
func TestMaxLengthCountsTenantsBesideChunks(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const jobs = 2200
		ctx, p := t.Context(), r.open(queue.WithShards(1))
		p.pack("a", "b", "c")
		producer, err := p.Producer()
		require.NoError(t, err)
		for i := range jobs {
			_, err := producer.Send(ctx, "job", queue.Tenant(fmt.Sprint(i%3)), queue.Delay(time.Duration(i/(jobs-10))*time.Hour))
			require.NoError(t, err)
		}
		require.NoError(t, producer.Close(ctx))
		require.Len(t, p.keys(schema.ItemPrefix), 1+jobs, "a tenant's jobs are not packed")

		limited := r.open(queue.WithMaxLength(3 + jobs + 1))
		limited.enqueue("last", queue.Tenant("ann"))
		_, err = limited.Enqueue(ctx, "too many", queue.Tenant("ann"))
		require.ErrorIs(t, err, queue.ErrFull)
	})
}

func TestFinishedJobsKeepTheirTenant(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx, p, name := t.Context(), r.open(), strings.Repeat("\xff", 256)
		tenant := queue.Tenant(name)
		withResult := p.enqueue("result", tenant, queue.KeepResult(time.Hour))
		expiredWithResult := p.enqueue("expired result", tenant, queue.KeepResult(time.Hour), queue.TTL(time.Second))
		r.Elapse(2 * time.Second)
		p.drainTenants()
		require.NoError(t, p.KeepFinished(ctx, time.Hour, 100))
		canceled := p.enqueue("canceled", tenant)
		want := map[queue.ID]queue.State{
			withResult:        queue.Succeeded,
			expiredWithResult: queue.Expired,
			canceled:          queue.Canceled,
			p.enqueue(strings.Repeat("x", 500<<10), tenant):      queue.Succeeded,
			p.enqueue("expired", tenant, queue.TTL(time.Second)): queue.Expired,
			p.enqueue("replaced", tenant, queue.Unique("key")):   queue.Replaced,
		}
		p.enqueue("replacement", queue.Unique("key"), queue.Replace())
		require.NoError(t, p.Cancel(ctx, canceled))
		r.Elapse(2 * time.Second)
		p.drainTenants()
		for id, state := range want {
			info := p.get(id)
			assert.Equal(t, state, info.State)
			assert.Equal(t, name, info.Tenant, "%s %.20s", state, info.Payload)
		}
	})
}
