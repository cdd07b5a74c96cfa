// Package servertest runs members inside a Go test: on free loopback ports,
// with real sockets and real disks, ended with the test.
//
//	func TestOrders(t *testing.T) {
//		c := servertest.One(t).Client()   // or Three(t), for a cluster
//		...
//	}
//
// A cluster can lose a member ([Cluster.Kill], [Cluster.Stop]) and get it back
// ([Cluster.Restart]), so a test can show what a program does then. All members may be down at once.
//
// [docs/testing.md] has complete tests.
//
// [docs/testing.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/testing.md
package servertest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// startTimeout bounds how long a member may take to join.
const startTimeout = 30 * time.Second

// Option changes the configuration that every member of a cluster gets.
type Option func(*server.Config)

// WithConfig lets f change what it likes but names, addresses and directories.
func WithConfig(f func(*server.Config)) Option { return f }

// WithLog sends the logs of the members and of [Cluster.Client] to the test's log.
func WithLog(t testing.TB) Option {
	return func(c *server.Config) {
		c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
}

func withoutLog(c *server.Config) { c.Logger = slog.New(slog.DiscardHandler) }

// withCheapPasswords is for this project's tests in virtual time. The default cost takes 60 ms of CPU time for each login.
func withCheapPasswords(c *server.Config) { c.Auth.BcryptCost = auth.CostMin }

// Cluster is a running cluster. It may be used from several goroutines, but one
// member must not be stopped and restarted at the same time, and no member be
// added meanwhile.
type Cluster struct {
	t       testing.TB
	dir     string
	opts    []Option
	configs []server.Config // grows when a member is added, which is done alone

	mu      sync.Mutex // protects the fields below
	members []*server.Server
	learner map[int]bool     // the members that were added as learners
	joining []*server.Server // restarted without a quorum, and not waited for yet
	client  *client.Client
	tls     *tls.Config
}

// One returns a cluster of one member that is ready.
func One(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	return New(t, 1, opts...)
}

// Three returns a cluster of three members that are ready.
func Three(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	return New(t, 3, opts...)
}

// New returns a cluster of n members that are ready. The test fails if they do
// not come up.
func New(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	defaults := []Option{withoutLog}
	if bubble.Contains(t) {
		defaults = append(defaults, withCheapPasswords)
	}
	opts = slices.Concat(defaults, opts)
	c := &Cluster{t: t, dir: t.TempDir(), opts: opts, members: make([]*server.Server, n), learner: make(map[int]bool)}
	c.configure(n)
	t.Cleanup(c.stopAll)
	for i := range n {
		if err := c.start(i); err != nil {
			t.Fatalf("start member %d: %v", i, err)
		}
	}
	for i := range n {
		c.WaitReady(i)
	}
	return c
}

// configure binds the sockets first, because every member must be told the
// addresses of all.
func (c *Cluster) configure(n int) {
	c.t.Helper()
	var initial []string
	for i := range n {
		cfg := server.Config{Name: fmt.Sprintf("m%d", i), DataDir: filepath.Join(c.dir, fmt.Sprintf("m%d", i))}
		for _, opt := range c.opts {
			opt(&cfg)
		}
		cfg.Sockets = server.Sockets{Client: c.bind(), Peer: c.bind()}
		cfg.ListenClientURLs = []string{scheme(cfg.ClientTLS) + cfg.Sockets.Client.Addr().String()}
		cfg.ListenPeerURLs = []string{scheme(cfg.PeerTLS) + cfg.Sockets.Peer.Addr().String()}
		initial = append(initial, cfg.Name+"="+cfg.ListenPeerURLs[0])
		c.configs = append(c.configs, cfg)
	}
	for i := range c.configs {
		c.configs[i].InitialCluster = strings.Join(initial, ",")
	}
}

// scheme is that of the URLs of connections which t secures.
func scheme(t server.TLS) string {
	if t.CertFile != "" || t.Auto {
		return "https://"
	}
	return "http://"
}

// UseTLS sets what Client connects with, for members whose ClientTLS is set. It
// is called before Client.
func (c *Cluster) UseTLS(conf *tls.Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tls = conf
}

// bind listens on a free port, which stays reserved until the test ends. For this project's tests in virtual time,
// it listens in memory.
func (c *Cluster) bind() net.Listener {
	c.t.Helper()
	if bubble.Contains(c.t) {
		return memnet.Listen(c.t)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatalf("listen: %v", err)
	}
	if err := c.reserve(l); err != nil {
		_ = l.Close()
		c.t.Fatalf("reserve %s: %v", l.Addr(), err)
	}
	return l
}

// reserve keeps a connection to l open until the test ends. While the member is down, the
// system then gives its port to no socket that asks for a free one. New connections are
// still refused, and the member can listen there again.
func (c *Cluster) reserve(l net.Listener) error {
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return err
	}
	c.t.Cleanup(func() { _ = dialed.Close() })
	for {
		accepted, err := l.Accept()
		if err != nil {
			return err
		}
		if accepted.RemoteAddr().String() == dialed.LocalAddr().String() {
			c.t.Cleanup(func() { _ = accepted.Close() })
			return nil
		}
		_ = accepted.Close() // meant for an earlier user of the port
	}
}

// listenInMemory sets socket, if it is nil and the address is in memory: a member can only listen on real addresses by itself.
func listenInMemory(socket *net.Listener, urls []string) (err error) {
	if *socket == nil && len(urls) == 1 && memnet.Has(urls[0]) {
		*socket, err = memnet.ListenAt(urls[0])
	}
	return err
}

func (c *Cluster) start(i int) error {
	cfg := &c.configs[i]
	if err := listenInMemory(&cfg.Sockets.Client, cfg.ListenClientURLs); err != nil {
		return err
	}
	if err := listenInMemory(&cfg.Sockets.Peer, cfg.ListenPeerURLs); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	m, err := server.Start(ctx, *cfg)
	// The sockets that were bound ahead serve one start; a restart listens on
	// their addresses again.
	cfg.Sockets = server.Sockets{}
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members[i] = m
	return nil
}

// Client returns a client of all members, closed with the test. All callers share it; if one closes it, the next call
// returns a new one. It logs where the first member does.
func (c *Cluster) Client() *client.Client {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client == nil || c.client.Closed() {
		endpoints := c.Endpoints()
		cl, err := client.New(client.Config{
			Endpoints: endpoints, Dialer: memnet.DialerFor(endpoints), TLS: c.tls, Logger: c.configs[0].Logger,
		})
		if err != nil {
			c.t.Fatalf("connect: %v", err)
		}
		c.t.Cleanup(func() { _ = cl.Close() })
		c.client = cl
	}
	return c.client
}

// Endpoints returns the members' client addresses, in order: "host:port", or
// "https://host:port" where ClientTLS is set.
func (c *Cluster) Endpoints() []string {
	var endpoints []string
	for i := range c.configs {
		endpoints = append(endpoints, c.endpoint(i))
	}
	return endpoints
}

func (c *Cluster) endpoint(i int) string {
	return strings.TrimPrefix(c.configs[i].ListenClientURLs[0], "http://")
}

// Member returns member i, nil while it is down.
func (c *Cluster) Member(i int) *server.Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.members[i]
}

// Leader returns the number of the member that leads, once there is one. The
// test fails if there is none in time.
func (c *Cluster) Leader() int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for i := range c.configs {
		m := c.Member(i)
		if m == nil {
			continue
		}
		for id, err := m.WaitLeader(ctx); err == nil && ctx.Err() == nil; id, err = m.WaitLeader(ctx) {
			for j := range c.configs {
				if other := c.Member(j); other != nil && other.ID() == id {
					return j
				}
			}
			// It still believes in one that is down. A read waits until it knows better.
			if _, err := m.Client().Get(ctx, "leader"); errors.Is(err, client.ErrClosed) {
				break
			}
		}
	}
	c.t.Fatalf("no leader within %s", startTimeout)
	return -1
}

// WaitReady returns once member i has joined. The test fails if it does not.
func (c *Cluster) WaitReady(i int) {
	c.t.Helper()
	m := c.Member(i)
	if m == nil {
		c.t.Fatalf("member %d is down: call Restart", i)
	}
	select {
	case <-m.Ready():
	case <-m.Done():
		c.t.Fatalf("member %d ended: %v", i, m.Err())
	case <-time.After(startTimeout):
		c.t.Fatalf("member %d has not joined within %s", i, startTimeout)
	}
}

// Kill ends member i abruptly, as a crash would. It returns when [Cluster.Client] has noticed, so that only writes which
// began earlier can be uncertain for that reason.
func (c *Cluster) Kill(i int) {
	if m := c.take(i); m != nil {
		m.Kill()
		c.awaitDisconnect(i)
	}
}

// awaitDisconnect waits until the shared client has dropped its connection to member i, which is down.
func (c *Cluster) awaitDisconnect(i int) {
	c.mu.Lock()
	shared := c.client
	c.mu.Unlock()
	if shared == nil || len(c.configs[i].ListenClientURLs) == 0 {
		return
	}
	// The first request may still be sent on the old connection, and fails when that closes. The second needs a new one.
	for range 2 {
		_, _ = shared.Status(context.Background(), c.endpoint(i))
	}
}

// Stop ends member i in order: a leader hands over first.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	if m := c.take(i); m != nil {
		if err := m.Stop(context.Background()); err != nil {
			c.t.Errorf("stop member %d: %v", i, err)
		}
		c.awaitDisconnect(i)
	}
}

// Restart starts member i again on its old address and data, and returns once it has joined. While too few members run
// for a quorum it returns at once, and the Restart that completes the quorum waits for them all. A loop can thus
// restart a whole cluster. If their directories were emptied or restored, that takes all members instead of a quorum.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	needsAll := c.awaitsFounders(i)
	if err := c.start(i); err != nil {
		c.t.Fatalf("restart member %d: %v", i, err)
	}
	earlier, quorum := c.restarted(i, needsAll)
	if !quorum {
		return
	}
	c.WaitReady(i)
	for _, m := range earlier {
		select {
		case <-m.Ready():
		case <-m.Done(): // the test may have ended it since
		case <-time.After(startTimeout):
			c.t.Fatalf("a restarted member has not joined within %s", startTimeout)
		}
	}
}

// awaitsFounders reports whether member i, which is down, will wait for all founders: its directory has never run, and no
// member serves a cluster that it could join.
func (c *Cluster) awaitsFounders(i int) bool {
	if m := c.configs[i].Membership; m.FoundWithMajority && !m.WaitForAllFounders {
		return false
	}
	for j := range c.configs {
		if m := c.Member(j); m != nil && serves(m) {
			return false
		}
	}
	return server.Examine(c.configs[i].DataDir).LastIndex <= identity.BootIndex
}

func serves(m *server.Server) bool {
	select {
	case <-m.Ready():
		return m.Err() == nil
	default:
		return false
	}
}

// restarted records the start of member i, and reports whether a quorum runs, or with needsAll every member. If so, it
// returns the members that have been waiting for that.
func (c *Cluster) restarted(i int, needsAll bool) (earlier []*server.Server, quorum bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A learner may have been promoted or not, so one counts only while it is down.
	running, down := 0, 0
	listed := c.members[i].Cluster() + ","
	for j, m := range c.members {
		switch {
		case j != i && listed != "," && !strings.Contains(listed, c.configs[j].ListenPeerURLs[0]+","): // removed, or of another cluster
		case m == nil || j != i && m.Err() != nil:
			down++
		case !c.learner[j]:
			running++
		}
	}
	if running <= down || needsAll && down > 0 {
		c.joining = append(c.joining, c.members[i])
		return nil, false
	}
	earlier = c.joining
	c.joining = nil
	return earlier, true
}

func (c *Cluster) take(i int) *server.Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.members[i]
	c.members[i] = nil
	return m
}

// stopAll ends what still runs, all at once: the last members of a cluster have
// nobody to hand over to.
func (c *Cluster) stopAll() {
	var wg sync.WaitGroup
	for i := range c.configs {
		wg.Go(func() { c.Kill(i) })
		for _, l := range []net.Listener{c.configs[i].Sockets.Client, c.configs[i].Sockets.Peer} {
			if l != nil {
				_ = l.Close()
			}
		}
	}
	wg.Wait()
}
