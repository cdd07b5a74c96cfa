package inventory

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// lookalikes returns names that a user may choose, although they resemble the recipes' own keys.
// The locks of both namespaces must fit on one page of the console.
func lookalikes(x string) []string {
	return []string{
		x + "/window", x + "/p/window", x + ":window", "q/" + x + "/p/window", "topic/" + x + ":window", "topic/" + x + ":log",
		"topics/" + x, x + ".prio", x + ".req", x + ".unhealthy", x + "/g/m", "batch/" + x, "batch/" + x + "s/collector",
		"migrate/" + x, "rate/crm/" + x,
	}
}

func healthy(context.Context) error { return nil }

func (p *program) hold(name string, opts ...lock.Option) {
	p.must(errorOf(lock.New(p.client, p.made.add(locks, name), opts...).Acquire(p.ctx)))
}

func (p *program) useLocks() {
	p.hold("jobs/nightly", lock.WithSession(p.session), lock.WithOwner("ann"), lock.WithInfo("report"), lock.WithReentrant(),
		lock.WithDelay(time.Minute))
	p.must(lock.New(p.client, "jobs/daily").OncePer(time.Hour).Do(p.ctx, func(context.Context, *lock.Held) error { return nil }))
	p.must(errorOf(lock.AcquireAll(p.ctx, p.client, lookalikes("lock"))))
	p.made[locks] = append(p.made[locks], lookalikes("lock")...)

	broken, err := lock.New(p.client, "jobs/broken").Acquire(p.ctx)
	p.must(err)
	p.must(lock.Break(p.ctx, p.client, "jobs/broken", broken.Token(), lock.AtOnce())) // leaves nothing to show

	rw := lock.NewRW(p.client, p.made.add(rwlocks, "jobs/config"))
	p.must(errorOf(rw.RLock(p.ctx)))
	p.must(errorOf(rw.ULock(p.ctx)))
	for _, name := range []string{"jobs/builds", "pool/g/m"} {
		p.must(errorOf(lock.NewSemaphore(p.client, p.made.add(semaphores, name), 2, lock.WithBarging()).Acquire(p.ctx, 1)))
	}
	for _, name := range []string{"jobs/nightly", "jobs/config", "jobs/builds"} {
		p.must(lock.RequestRelease(p.ctx, p.client, name, lock.Request{By: "bob"}))
	}
	p.awaitKeys("jobs/nightly.delay jobs/daily.once jobs/config/read/ jobs/config/write/ jobs/config.req/ jobs/builds.limit")
}

// useSlashes uses names that end in a slash, whose helper keys are below the same names without it.
func (p *program) useSlashes() {
	p.hold("ported/lock")
	p.hold("ported/lock/", lock.WithDelay(time.Minute))
	p.must(errorOf(lock.NewRW(p.client, p.made.add(rwlocks, "ported/config/")).RLock(p.ctx)))
	p.must(lock.RequestRelease(p.ctx, p.client, "ported/config/", lock.Request{By: "bob"}))
	p.must(errorOf(lock.NewSemaphore(p.client, p.made.add(semaphores, "ported/builds/"), 2).Acquire(p.ctx, 1)))
	e := election.New[string](p.client, p.made.add(elections, "ported/leader/"))
	p.must(errorOf(e.Campaign(p.ctx, "ann")))
	p.run(func() error { return e.RequestStepDown(p.ctx, "upgrade") })
	p.awaitKeys("ported/lock/.delay ported/config/.req/ ported/builds/.limit ported/leader/.prio/ ported/leader/.req/")
}

func (p *program) useElections() {
	e := election.New[string](p.client, p.made.add(elections, "app/leader"), election.WithSession(p.session),
		election.WithCodec(client.JSON[string]()), election.WithIdentity("ann"), election.WithPriority(1), election.WithPreempt(),
		election.WithHealth(healthy, time.Minute))
	p.must(errorOf(e.Campaign(p.ctx, "ann")))
	p.run(func() error { return e.RequestStepDown(p.ctx, "upgrade") })
	for _, name := range lookalikes("election") {
		p.must(errorOf(election.New[string](p.client, p.made.add(elections, name)).Campaign(p.ctx, "ann")))
	}
	p.awaitKeys("app/leader.prio/ app/leader.req/")
}

func (p *program) useBarriers() {
	party, err := barrier.NewCyclic(p.client, p.made.add(barriers, "steps/cyclic"), 2, barrier.WithSession(p.session),
		barrier.WithMember("ann"), barrier.WithOnLoss(barrier.Shrink),
		barrier.WithAction(func(context.Context, *barrier.Trip) error { return nil })).Join(p.ctx)
	p.must(err)
	p.run(func() error { return errorOf(party.Await(p.ctx)) })
	p.must(errorOf(barrier.NewDouble(p.client, p.made.add(barriers, "steps/double"), 1).Enter(p.ctx)))
	p.must(errorOf(barrier.NewPhaser(p.client, p.made.add(barriers, "steps/phaser")).Register(p.ctx)))
	p.must(barrier.NewGate(p.client, "steps/gate", barrier.WithSession(p.session)).Hold(p.ctx))
	latch := barrier.NewLatch(p.client, p.made.add(barriers, "steps/latch"))
	p.must(errorOf(latch.Init(p.ctx, 1)))
	p.must(errorOf(latch.CountDown(p.ctx, "word.count")))
	p.awaitKeys("steps/cyclic.gen steps/cyclic/g/m/ steps/cyclic/g/a/ steps/cyclic/g/c/came")
	p.awaitKeys("steps/latch.count steps/latch.downs steps/latch.open steps/latch/d/")
}

func (p *program) useDiscovery() {
	for _, name := range []string{"app/web", "service/web:call", "rate/web"} {
		in := discovery.Instance[string]{Service: p.made.add(services, name), Addr: "web.invalid:80"}
		p.must(errorOf(discovery.Register(p.ctx, p.client, in, discovery.WithSession(p.session), discovery.WithWait(),
			discovery.WithHealth(discovery.Health{Check: healthy, Rise: 1}), discovery.WithDrainTimeout(time.Second))))
		p.awaitKeys(name + "/")
	}
	provider := discovery.NewProvider(p.client, "app/web", discovery.RoundRobin[string](),
		discovery.WithEjection(discovery.Ejection{}), discovery.KeepLost(time.Minute), discovery.OnTrouble(func(error) {}))
	p.t.Cleanup(provider.Close)
}

func (p *program) useMembership() {
	m, err := membership.Join(p.ctx, p.client, p.made.add(memberships, "app/team"), "ann", "meta", membership.WithSession(p.session),
		membership.WithWait(), membership.WithEvenAssignment(), membership.WithRetry(), membership.OnTrouble(func(error) {}))
	p.must(err)
	p.run(func() error {
		return membership.NewPartitioner(m, []string{"eu"}).Run(p.ctx, func(ctx context.Context, _ *membership.Share) error {
			<-ctx.Done()
			return nil
		})
	})
	p.awaitKeys(p.made.add(locks, "app/team.shares/eu")) // a share is a lock
}

// useRates leaves many token buckets with claims and grants, and some whose names and keys resemble those of other recipes.
func (p *program) useRates() {
	take := func(name, key string) { p.must(rate.New(p.client, name, rate.Every(time.Hour), 1).Allow(p.ctx, key)) }
	for tenant := range 50 {
		take("crm", strconv.Itoa(1_700_000_000+tenant))
	}
	for _, name := range []string{"hot-topics", "faq", "batch", "read", "e.prio"} {
		for _, key := range []string{"set", "a/m/config", "word.count", "step.gen", "1700000000.1"} {
			take(name, key)
		}
	}
	// Buckets share leases, so a key can equal its lease. A copy does not depend on which lease the limiter picks next.
	res, err := p.client.Get(p.ctx, "rate/faq/set")
	p.must(err)
	bucket := res.KVs[0]
	p.must(errorOf(p.client.Put(p.ctx, "rate/faq/"+bucket.Lease.String(), bucket.Value, client.WithLease(bucket.Lease))))
	p.addClaims(bucket.Lease)
}

// addClaims gives each token bucket a claim and a grant. A limiter would keep them only for a few round trips. Their ID is
// the lease, as in the key of a lock.
func (p *program) addClaims(lease client.LeaseID) {
	values := map[string]string{
		layout.RateClaimInfix: `{"tokens":1,"least":1,"due_by":1800000001000000,"at":1800000000000000,"expires":1800000000200000,"ttl":4}`,
		layout.RateGrantInfix: `{"tokens":0,"at":1800000000000000,"permits":1}`,
	}
	res, err := p.client.Get(p.ctx, layout.RateRoot, client.Prefix())
	p.must(err)
	for _, kv := range res.KVs {
		if !strings.HasPrefix(string(kv.Value), layout.BucketStart) {
			continue
		}
		for infix, value := range values {
			p.must(errorOf(p.client.Put(p.ctx, kv.Key+infix+lease.String(), []byte(value), client.WithLease(lease))))
		}
	}
}

func (p *program) useValues() {
	p.must(errorOf(counter.NewInt64(p.client, "data/1700000000").Add(p.ctx, 1)))
	p.must(errorOf(counter.NewSequence(p.client, "data/1700000000.1", 10).Next(p.ctx)))
	p.must(errorOf(cache.NewPersistent(p.client, "data/present", 1, cache.WithSession[int](p.session))))
	cached, err := cache.New(p.client, "data/", cache.WithIndex("none", func(int) []string { return nil }),
		cache.WithFilter(func(client.Item[int]) bool { return true }), cache.WithLogger[int](p.client.Logger()),
		cache.WithCodec(client.JSON[int]()))
	p.must(err)
	p.t.Cleanup(func() { p.must(cached.Close()) })
	p.awaitKeys("data/present latchkey.tx/")
}
