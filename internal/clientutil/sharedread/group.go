package sharedread

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// linger limits how long a read waits for the members that are busy.
	linger = 5 * time.Millisecond
	// inFlightMax limits the requests of a group that the cluster works on at once.
	inFlightMax = 4
	// sharedTimeout leaves the callers of a slow request the time to read alone.
	sharedTimeout = 5 * time.Second
)

// Group combines the reads of its members. It has no goroutine: the first caller in a request sends it. It is safe for
// concurrent use.
type Group struct {
	client   *client.Client
	inFlight chan struct{} // a semaphore

	mu      sync.Mutex
	members int
	open    *request // that takes further reads, or nil
}

// request is one transaction. Its reads are added under Group.mu, while it is Group.open.
type request struct {
	reads   []Read // in the namespace of Group.client
	ops     int    // what the reads count as
	callers int
	due     chan struct{} // closed when it should wait no longer
	isDue   bool

	done    chan struct{} // closed when the fields below are set
	results []*client.GetResult
	err     error
	took    time.Duration
	work    int64 // of all results
}

// NewGroup returns a group whose members read through c, or through namespaces of c.
func NewGroup(c *client.Client) *Group {
	return &Group{client: c, inFlight: make(chan struct{}, inFlightMax)}
}

// Member is one reader in a group. One goroutine at a time reads with it.
type Member struct {
	group     *Group
	forOthers time.Duration
}

type memberKey struct{}

func memberOf(ctx context.Context) *Member {
	m, _ := ctx.Value(memberKey{}).(*Member)
	return m
}

// Join adds a member, whose reads are those with the returned context. The caller must call Leave.
func (g *Group) Join(ctx context.Context) (context.Context, *Member) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members++
	m := &Member{group: g}
	return context.WithValue(ctx, memberKey{}, m), m
}

// Leave removes the member, so that the others no longer wait for it.
func (m *Member) Leave() {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members--
	g.checkAllWait()
}

// TimeForOthers returns how much of its time the member has waited for the reads of others. A request's time is divided
// among its callers by the keys in their ranges.
func (m *Member) TimeForOthers() time.Duration { return m.forOthers }

// read executes reads that fit into one transaction.
func (m *Member) read(ctx context.Context, c *client.Client, reads []Read) ([]*client.GetResult, error) {
	g := m.group
	namespace := strings.TrimPrefix(c.Prefix(), g.client.Prefix())
	began := time.Now()
	r, first := g.add(namespace, reads)
	if first == 0 {
		g.send(ctx, r)
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return commit(ctx, c, reads) // for the client's error
	}
	m.forOthers += time.Since(began)
	if r.err != nil && r.callers == 1 {
		return nil, r.err
	}
	if r.err != nil {
		results, _, err := g.commit(ctx, c, reads)
		return results, err
	}
	results := r.results[first : first+len(reads)]
	m.forOthers -= time.Duration(float64(r.took) * float64(workOf(results)) / float64(r.work))
	for _, res := range results {
		for i := range res.KVs {
			res.KVs[i].Key = strings.TrimPrefix(res.KVs[i].Key, namespace)
		}
	}
	return results, nil
}

// workOf estimates the cluster's work for some results.
func workOf(results []*client.GetResult) (work int64) {
	for _, res := range results {
		work += 1 + res.Count
	}
	return work
}

// add puts reads into a request, and returns the index of the first of them.
func (g *Group) add(namespace string, reads []Read) (_ *request, first int) {
	ops := len(reads)
	for _, read := range reads {
		if read.payload {
			ops += payloadOps - 1
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != nil && g.open.ops+ops > opsMax {
		g.open.setDue()
		g.open = nil
	}
	if g.open == nil {
		g.open = &request{due: make(chan struct{}), done: make(chan struct{})}
	}
	r := g.open
	first = len(r.reads)
	for _, read := range reads {
		r.reads = append(r.reads, read.below(namespace))
	}
	r.ops += ops
	r.callers++
	g.checkAllWait()
	return r, first
}

// checkAllWait makes the open request due if no member is left to add to it. The caller holds g.mu.
func (g *Group) checkAllWait() {
	if g.open != nil && g.open.callers >= g.members {
		g.open.setDue()
	}
}

func (r *request) setDue() {
	if !r.isDue {
		r.isDue = true
		close(r.due)
	}
}

// send waits until a request is due, and executes it.
func (g *Group) send(ctx context.Context, r *request) {
	defer close(r.done)
	select {
	case <-r.due:
	case <-time.After(linger):
	}
	g.mu.Lock()
	if g.open == r {
		g.open = nil
	}
	g.mu.Unlock()

	if r.callers > 1 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, sharedTimeout)
		defer cancel()
	}
	r.results, r.took, r.err = g.commit(ctx, g.client, r.reads)
	r.work = workOf(r.results)
}

// commit executes reads when the group has room for another request. took leaves out that wait.
func (g *Group) commit(ctx context.Context, c *client.Client, reads []Read) (_ []*client.GetResult, took time.Duration, _ error) {
	select {
	case g.inFlight <- struct{}{}:
		defer func() { <-g.inFlight }()
	case <-ctx.Done(): // the client returns the error
	}
	began := time.Now()
	results, err := commit(ctx, c, reads)
	return results, time.Since(began), err
}
