// Package crowd has workloads in which many callers use one election, semaphore, lock or barrier. Tests and the benchmark run
// each at two sizes, and compare what the callers receive.
package crowd

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
)

// sessionsMax is how many sessions a client can have. Each candidate needs one.
const sessionsMax = 1000

// Workload is one use of a recipe by a crowd.
type Workload struct {
	Name string
	Size int // the usual number of callers
	// Limited and LimitedApart say that its bytes are known to grow faster than the callers: always, or if each has its own client.
	Limited, LimitedApart bool

	run func(ctx context.Context, c *crowd) error
}

// Workloads lists all.
var Workloads = []Workload{
	{Name: "election", Size: 200, run: elect(plainCandidate, 0)},
	{Name: "election, identities", Size: 200, run: elect(namedCandidate, 0)},
	{Name: "election, agent", Size: 200, run: elect(agentCandidate, 0)},
	{Name: "election, some priorities", Size: 200, run: elect(someWithPriority, 0)},
	{Name: "election, all priorities", Size: 200, run: elect(allWithPriority, 0)},
	{Name: "election, observers", Size: 200, run: elect(plainCandidate, 3)},
	{Name: "semaphore", Size: 60, run: queueForPermits(1)},
	{Name: "semaphore, mixed permits", Size: 60, run: queueForPermits(2), Limited: true},
	{Name: "semaphore, tries in turn", Size: 60, run: tryPermits(false)},
	{Name: "semaphore, tries at once", Size: 60, run: tryPermits(true), Limited: true},
	{Name: "read-write lock", Size: 60, run: readAndWrite},
	{Name: "cyclic barrier", Size: 100, run: meetInCycles, LimitedApart: true},
	{Name: "phaser", Size: 100, run: meetInPhases, LimitedApart: true},
	{Name: "double barrier", Size: 100, run: meetTwice, LimitedApart: true},
}

// Setup says how a workload runs.
type Setup struct {
	// Config is that of all clients.
	Config client.Config
	// Name is that of the recipe, and must be unused.
	Name string
	Size int
	// Apart gives each caller its own client. Otherwise up to 1,000 share one.
	Apart bool
}

// Run runs the workload, and returns the bytes that the callers' connections have received.
func (w Workload) Run(ctx context.Context, s Setup) (received int64, err error) {
	c := &crowd{Setup: s}
	defer c.close()
	if err := c.connect(); err != nil {
		return 0, err
	}
	ctx, c.cancel = context.WithCancelCause(ctx)
	c.fail(w.run(ctx, c))
	c.callers.Wait()
	if err := context.Cause(ctx); err != nil {
		return 0, fmt.Errorf("%s with %d callers: %w", w.Name, s.Size, err)
	}
	c.cancel(nil)
	return c.received.Load(), nil
}

// crowd is one run of a workload.
type crowd struct {
	Setup
	control  *client.Client // for the workload's own waits, whose bytes do not count
	clients  []*client.Client
	received atomic.Int64
	callers  sync.WaitGroup
	cancel   context.CancelCauseFunc
}

func (c *crowd) connect() (err error) {
	c.control, err = client.New(c.Config)
	if err != nil {
		return err
	}
	counted := c.Config
	counted.Dialer = c.dial
	callersEach := sessionsMax
	if c.Apart {
		callersEach = 1
	}
	for len(c.clients)*callersEach < c.Size {
		cl, err := client.New(counted)
		if err != nil {
			return err
		}
		c.clients = append(c.clients, cl)
	}
	return nil
}

func (c *crowd) close() {
	var closing sync.WaitGroup
	for _, cl := range append(c.clients, c.control) {
		if cl != nil {
			closing.Go(func() { _ = cl.Close() }) // the run has its result
		}
	}
	closing.Wait()
}

func (c *crowd) dial(ctx context.Context, endpoint string) (conn net.Conn, err error) {
	if c.Config.Dialer != nil {
		conn, err = c.Config.Dialer(ctx, endpoint)
	} else {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(endpoint, "http://"))
	}
	if err != nil {
		return nil, err
	}
	return countedConn{conn, &c.received}, nil
}

// countedConn adds the bytes that it receives to a counter.
type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

// client returns that of the i-th caller.
func (c *crowd) client(i int) *client.Client { return c.clients[i%len(c.clients)] }

// fail ends the run, unless err is nil.
func (c *crowd) fail(err error) {
	if err != nil {
		c.cancel(err)
	}
}

// start runs all callers at once.
func (c *crowd) start(caller func(i int) error) {
	for i := range c.Size {
		c.callers.Go(func() { c.fail(caller(i)) })
	}
}

// awaitKeys waits until n keys have been created below the name.
func (c *crowd) awaitKeys(ctx context.Context, n int) error {
	prefix := c.Name + "/"
	res, err := c.control.Get(ctx, prefix, client.Prefix(), client.CountOnly())
	if err != nil || res.Count >= int64(n) {
		return err
	}
	missing := int64(n) - res.Count
	for ev, err := range c.control.Watch(ctx, prefix, client.Prefix(), client.FromRevision(res.Revision+1)) {
		if ev.Created() {
			missing--
		}
		if err != nil || missing == 0 {
			return err
		}
	}
	return nil
}

// ownerOf returns a name for the i-th caller, as if each were a process on another host.
func ownerOf(i int) string { return fmt.Sprintf("host-%04d", i) }
