package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// observed is all that the checks judge. Its slices are only appended to, so a copy stays valid.
type observed struct {
	// What the callers of the recipes were told.
	held      []tenure
	submitted []invoice
	placed    []order
	rounds    [][]passage

	// What the cluster has committed below shop/, in that order, up to revision.
	plans    []entry
	booked   []invoice
	shipped  []order
	revision client.Revision

	// What the store and the members hold at the end.
	value   int
	journal []entry
	records map[string]map[string]string // by member and key
}

// tenure is the time for which one worker held the lock, and trusted it.
type tenure struct {
	worker string
	token  fence.Token
	from   time.Time
	to     time.Time
	// writes counts those that the store acknowledged; recorded says that the
	// cluster acknowledged a record of the tenure.
	writes   int
	recorded bool
}

// passage is one worker's way through one round of the barrier.
type passage struct {
	worker                           string
	arrived, started, finished, left time.Time
}

// total is how many steps a recipe has made.
type total struct {
	recipe string
	n      int
	unit   string
}

func (o observed) totals() []total {
	counts := 0
	for _, t := range o.held {
		counts += t.writes
	}
	return []total{
		{"lock", counts, "counts"},
		{"election", len(o.plans), "plans"},
		{"queue", len(o.booked), "invoices"},
		{"topic", len(o.shipped), "orders"},
		{"barrier", len(o.rounds), "rounds"},
	}
}

func (o observed) lastPlan() entry { return o.plans[len(o.plans)-1] }

// logbook collects the observations of all goroutines.
type logbook struct {
	mu      sync.Mutex // protects both
	seen    observed
	changed chan struct{} // closed and replaced by each change
}

func newLogbook() *logbook { return &logbook{changed: make(chan struct{})} }

func (l *logbook) record(change func(*observed)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.seen)
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *logbook) snapshot() observed {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.seen
}

var errStuck = fmt.Errorf("too little progress in %s", patience)

// wait returns once the observations satisfy done.
func (l *logbook) wait(ctx context.Context, done func(observed) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errStuck)
	defer cancel()
	for {
		l.mu.Lock()
		seen, changed := l.seen, l.changed
		l.mu.Unlock()
		if done(seen) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// follow records the writes of the scheduler and the handlers until ctx ends. A watch shows a second commit of the same
// key, which a read at the end would miss.
func (l *logbook) follow(ctx context.Context, c *client.Client) error {
	for event, err := range c.Watch(ctx, "shop/", client.Prefix(), client.FromRevision(1)) {
		if err != nil {
			return err
		}
		l.record(func(o *observed) { err = o.addCommit(event.KV) })
		if err != nil {
			return fmt.Errorf("%s: %w", event.KV.Key, err)
		}
	}
	return nil
}

func (o *observed) addCommit(kv client.KV) (err error) {
	o.revision = kv.ModRevision
	switch {
	case kv.Key == "shop/plan":
		var plan entry
		_, err = fmt.Sscan(string(kv.Value), &plan.worker, &plan.token)
		o.plans = append(o.plans, plan)
	case strings.HasPrefix(kv.Key, "shop/booked/"):
		var booked invoice
		_, err = fmt.Sscanf(kv.Key, "shop/booked/%d", &booked.Number)
		o.booked = append(o.booked, booked)
	default:
		shipped := order{Customer: string(kv.Value)}
		_, err = fmt.Sscanf(kv.Key, "shop/shipped/%d", &shipped.Number)
		o.shipped = append(o.shipped, shipped)
	}
	return err
}

// catchUp waits until follow has reached the last commit before the call.
func (l *logbook) catchUp(ctx context.Context, c *client.Client) error {
	res, err := c.Get(ctx, "shop/", client.Prefix(), client.KeysOnly())
	if err != nil {
		return err
	}
	var last client.Revision
	for _, kv := range res.KVs {
		last = max(last, kv.ModRevision)
	}
	if err := l.wait(ctx, func(o observed) bool { return o.revision >= last }); err != nil {
		return fmt.Errorf("watch: %w", err)
	}
	return nil
}
