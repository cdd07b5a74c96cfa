package demo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

// hosts are the machines of the shop. Each has its own client and session.
var hosts = []string{"app-1", "app-2", "app-3", "app-4"}

// host is one process of the shop.
type host struct {
	*client.Client
	name   string
	number int
}

// task is something that a host does. It is repeated whenever it returns, so the fleet
// recovers from whatever a visitor of the console breaks.
type task func(h host, ctx context.Context) error

func (d *Demo) startFleet(start, life context.Context) error {
	for range hosts {
		c, err := client.New(client.Config{Endpoints: d.Endpoints, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return err
		}
		d.clients = append(d.clients, c)
	}
	if err := errors.Join(seedKeys(start, d.clients[0]), seedWork(start, d.clients[0])); err != nil {
		return err
	}
	everywhere := []task{
		host.migrate, host.settle, host.callCarrier, host.readCatalog, host.schedule, host.reindex,
		host.serve, host.shareRegions, host.sendEmails,
	}
	only := [][]task{
		{host.sell, host.runCron, host.uploadAlbum, host.requestExports},
		{host.resizeImages, host.bill, host.convertPhotos},
		{host.analyze, host.followConfig, host.uploadAlbum, host.runExports},
		{host.deliverWebhooks, host.ship, host.publishAlbums},
	}
	for i, name := range hosts {
		for _, t := range append(only[i], everywhere...) {
			d.fleet.Go(func() {
				for life.Err() == nil {
					_ = t(host{d.clients[i], name, i}, life)
					work(life, 300*time.Millisecond)
				}
			})
		}
	}
	return nil
}

// work stands for work that takes about d.
func work(ctx context.Context, d time.Duration) { backoff.Sleep(ctx, d/2+rand.N(d)) }

func seedKeys(ctx context.Context, c *client.Client) error {
	_, err := c.Txn().Then(
		client.OpPut("config/checkout", []byte(`{"currency":"EUR","retries":3,"providers":["card","invoice"],"limits":{"items":50,"total":2500}}`)),
		client.OpPut("config/features/new-search", []byte("true")),
		client.OpPut("config/features/gift-cards", []byte("false")),
		client.OpPut("config/banner", []byte("Free shipping until Sunday")),
		client.OpPut("config/logo.png", []byte("\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR\x00\x00\x00\x10\x00\x00\x00\x10\x08\x06\x00\x00\x00")),
	).Commit(ctx)
	latch := barrier.NewLatch(c, "deploy/v42-ready")
	if err == nil {
		_, err = latch.Init(ctx, len(hosts))
	}
	for _, name := range hosts[1:] {
		if err == nil {
			_, err = latch.CountDown(ctx, name)
		}
	}
	return err
}

// migrate holds its lock until it is asked to release it, as a stuck job would.
func (h host) migrate(ctx context.Context) error {
	l := lock.New(h.Client, "db/migration", lock.WithOwner(h.name), lock.WithInfo("add an index to the orders table"))
	return l.Do(ctx, func(ctx context.Context, held *lock.Held) error {
		select {
		case <-held.ReleaseRequested():
		case <-ctx.Done():
		}
		return nil
	})
}

func (h host) settle(ctx context.Context) error {
	l := lock.New(h.Client, fmt.Sprintf("accounts/%d", 1001+rand.N(4)), lock.WithOwner(h.name))
	return l.Do(ctx, func(ctx context.Context, _ *lock.Held) error {
		work(ctx, 5*time.Second)
		return nil
	})
}

func (h host) callCarrier(ctx context.Context) error {
	return lock.NewSemaphore(h.Client, "carrier-api", 2, lock.WithOwner(h.name)).Do(ctx, 1, func(ctx context.Context, _ *lock.Permit) error {
		work(ctx, 6*time.Second)
		return nil
	})
}

func (h host) readCatalog(ctx context.Context) error {
	l := lock.NewRW(h.Client, "catalog", lock.WithOwner(h.name))
	if h.number == 0 {
		work(ctx, 4*time.Second)
		return l.Do(ctx, func(ctx context.Context, _ *lock.WriteHeld) error {
			work(ctx, 2*time.Second)
			return nil
		})
	}
	return l.RDo(ctx, func(ctx context.Context, _ *lock.Held) error {
		work(ctx, 8*time.Second)
		return nil
	})
}

func (h host) schedule(ctx context.Context) error {
	e := election.New[string](h.Client, "scheduler", election.WithIdentity(h.name))
	return e.Run(ctx, h.address(), func(ctx context.Context, _ *election.Leadership[string]) error {
		<-ctx.Done()
		return nil
	})
}

func (h host) reindex(ctx context.Context) error {
	party, err := barrier.NewCyclic(h.Client, "search/reindex", len(hosts), barrier.WithMember(h.name)).Join(ctx)
	if err != nil {
		return err
	}
	for err == nil {
		work(party.Context(), time.Duration(1+4*h.number)*time.Second)
		_, err = party.Await(ctx)
	}
	return errors.Join(err, party.Leave(ctx))
}

// address is only for display: nothing listens or connects there.
func (h host) address() string { return h.name + ".example:8080" }

func (h host) serve(ctx context.Context) error {
	r, err := discovery.Register(ctx, h.Client, discovery.Instance[map[string]string]{
		Service: []string{"checkout", "checkout", "checkout", "search"}[h.number], ID: h.name, Addr: h.address(),
		Zone: []string{"eu-1a", "eu-1b"}[h.number%2], Version: "1.42.0", Meta: map[string]string{"protocol": "grpc"},
	})
	if err != nil {
		return err
	}
	select {
	case <-r.Draining():
		work(ctx, time.Minute)
	case <-r.Context().Done():
	case <-ctx.Done():
	}
	return r.Close(ctx)
}

func (h host) shareRegions(ctx context.Context) error {
	m, err := membership.Join(ctx, h.Client, "pricing", h.name, map[string]int{"cores": 8}, membership.WithRetry())
	if err != nil {
		return err
	}
	err = membership.NewPartitioner(m, []string{"americas", "asia", "europe"}).Run(ctx, func(ctx context.Context, _ *membership.Share) error {
		<-ctx.Done()
		return nil
	})
	return errors.Join(err, m.Leave(ctx))
}

// followConfig counts the changes of the feature flags.
func (h host) followConfig(ctx context.Context) error {
	flags, err := cache.New[bool](h.Client, "config/features/")
	if err != nil {
		return err
	}
	for _, err = range flags.Events(ctx) {
		if err == nil {
			_, err = counter.NewInt64(h.Client, "stats/flag-changes").Add(ctx, 1)
		}
		if err != nil {
			break
		}
	}
	return errors.Join(err, flags.Close())
}
