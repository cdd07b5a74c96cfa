package sampler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/readable"
)

const (
	// scanPage is how many keys the first scan reads at once, and how many a poll examines.
	scanPage = 1000
	pollPage = 16
	// indexMax limits the keys in the index.
	indexMax = 200_000
)

var (
	errPermissionsChanged = errors.New("permissions have changed")
	// backlogPrefix matches the start of the keys of a queue or topic, which a scan jumps over.
	backlogPrefix = regexp.MustCompile(`(?s)^(q/.+?/[ijkmpruwx]/|topic/[^:]*:)`)
)

// index holds the keys that belong to locks, elections, barriers and services.
type index struct {
	ready chan struct{} // closed when the first scan has ended, with or without success
	once  sync.Once

	mu      sync.Mutex
	entries map[string]*entry
	// left has the time of the last deletion for each name, until the next sample: it is
	// when a waiter became the holder.
	left map[string]time.Time
	full bool
	err  error
}

func newIndex() *index {
	return &index{ready: make(chan struct{}), left: make(map[string]time.Time)}
}

// follow keeps the index up to date until the sampler is closed.
func (s *Sampler) follow() {
	for {
		err := s.scanAndWatch()
		if errors.Is(err, errPermissionsChanged) {
			continue
		}
		s.index.reset(nil, err)
		if !backoff.Sleep(s.ctx, s.conf.Interval) {
			return
		}
	}
}

func (s *Sampler) scanAndWatch() error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(s.ctx)
	defer cancel(nil)

	allowed, err := s.readable(ctx)
	if err != nil {
		return err
	}
	spans := readable.Without(readable.Without(allowed, "q/"), "topic/")
	entries := make(map[string]*entry)
	revisions := make([]client.Revision, len(spans))
	for i, span := range spans {
		if revisions[i], err = scan(ctx, s.client, span, entries, scanPage, math.MaxInt); err != nil {
			return err
		}
	}
	polled, err := s.poll(ctx, allowed)
	if err != nil {
		return err
	}
	maps.Copy(entries, polled)
	s.index.reset(entries, nil)
	for i, span := range spans {
		wg.Go(func() {
			for batch, err := range s.client.WatchBatches(ctx, span.From, span.Option(), client.FromRevision(revisions[i]+1)) {
				if err != nil {
					cancel(err)
					return
				}
				s.index.apply(batch.Events)
			}
		})
	}
	// A watch may outlive the permission that it started with.
	for i := 1; backoff.Sleep(ctx, s.conf.Interval); i++ {
		if now, err := s.readable(ctx); err == nil && !slices.Equal(now, allowed) {
			return errPermissionsChanged
		}
		if i%idleIntervals != 0 {
			continue
		}
		if now, err := s.poll(ctx, allowed); err == nil { // an outage shows elsewhere
			s.index.replace(polled, now)
			polled = now
		}
	}
	return context.Cause(ctx)
}

// poll returns the entries below the prefixes that are not watched.
func (s *Sampler) poll(ctx context.Context, allowed []readable.Span) (map[string]*entry, error) {
	entries := make(map[string]*entry)
	for _, span := range append(readable.Within(allowed, readable.Prefix("q/")), readable.Within(allowed, readable.Prefix("topic/"))...) {
		if _, err := scan(ctx, s.client, span, entries, pollPage, scanPage); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// scan adds the first keys of a span to entries, and returns the revision of its first page.
// Later pages may be newer; a watch from that revision on replays the difference.
func scan(ctx context.Context, c *client.Client, span readable.Span, entries map[string]*entry, pageSize int64, keys int) (first client.Revision, _ error) {
	for more := true; more && keys > 0 && len(entries) < indexMax && !span.Empty(); {
		page, err := c.Get(ctx, span.From, span.Option(), client.KeysOnly(), client.Limit(pageSize))
		if err != nil {
			return 0, err
		}
		kvs := page.KVs
		first, more = cmp.Or(first, page.Revision), page.More
		if i := slices.IndexFunc(kvs, func(kv client.KV) bool { return backlogPrefix.MatchString(kv.Key) }); i >= 0 {
			kvs, span.From, more = kvs[:i], readable.Prefix(backlogPrefix.FindString(kvs[i].Key)).End, true
		}
		if keys -= len(kvs); len(kvs) == 0 {
			continue
		}
		// Only leased keys need their values, and etcd may omit leases from a keys-only read.
		from, end := kvs[0].Key, kvs[len(kvs)-1].Key+"\x00"
		res, err := c.Txn().If(client.Lease(from, client.Range(end)).Equal(0)).Else(client.OpGet(from, client.Range(end))).Commit(ctx)
		if err != nil {
			return 0, err
		}
		if !res.Succeeded {
			kvs = res.Results[0].Get.KVs
		}
		for _, kv := range kvs {
			if e := classify(kv); e != nil {
				e.arrived, e.earlier = time.Now(), true
				entries[kv.Key] = e
			}
		}
		span.From = max(span.From, end)
	}
	return first, nil
}

// replace exchanges the entries of one poll for those of the next.
func (x *index) replace(before, now map[string]*entry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for key, e := range before {
		if now[key] == nil {
			x.left[e.name] = time.Now()
			delete(x.entries, key)
		}
	}
	for key, e := range now {
		e.inherit(before[key])
		x.entries[key] = e
	}
}

// reset replaces the entries after a scan, or records why there was none.
func (x *index) reset(entries map[string]*entry, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.err = err; err == nil {
		for key, e := range entries {
			e.inherit(x.entries[key])
		}
		x.entries, x.full = entries, len(entries) >= indexMax
	}
	x.once.Do(func() { close(x.ready) })
}

func (x *index) apply(events []client.Event) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	for _, ev := range events {
		old := x.entries[ev.KV.Key]
		var e *entry
		if ev.Type == client.EventPut {
			e = classify(ev.KV)
		}
		switch {
		case e == nil && old != nil:
			delete(x.entries, ev.KV.Key)
			if len(x.left) < indexMax {
				x.left[old.name] = now
			}
		case e == nil:
		case old == nil && len(x.entries) >= indexMax:
			x.full = true
		default:
			e.arrived = now
			e.inherit(old)
			x.entries[ev.KV.Key] = e
		}
	}
}
