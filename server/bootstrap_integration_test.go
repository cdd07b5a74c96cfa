//go:build integration

package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// founding is a cluster that is founded by discovery.
type founding struct {
	t       *testing.T
	service client.Config // how to reach the service
	token   string
	dir     string
}

func newFounding(t *testing.T, service *servertest.Cluster, size string) *founding {
	f := &founding{t: t, service: client.Config{Endpoints: service.Endpoints()}, token: "token-of-" + t.Name(), dir: t.TempDir()}
	if size != "" {
		_, err := service.Client().Put(testContext(t), "/_etcd/registry/"+f.token+"/_config/size", []byte(size))
		require.NoError(t, err)
	}
	return f
}

// config returns that of the member with a name, on sockets of its own.
func (f *founding) config(name string) server.Config {
	f.t.Helper()
	cfg := server.Config{Name: name, DataDir: filepath.Join(f.dir, name)}
	cfg.Membership.Discovery = server.Discovery{Token: f.token, Endpoints: f.service.Endpoints}
	bindSockets(f.t, &cfg)
	return cfg
}

// start starts members beside each other, as each waits for the others.
func (f *founding) start(configs ...server.Config) []*server.Server {
	f.t.Helper()
	return startAll(f.t, configs...)
}

// Three members that know nothing of each other found one cluster, each with the id
// that etcd would give it; a fourth comes too late. Those who have data need no
// discovery any more, and one who lost its data is told so.
func TestDiscovery(t *testing.T) {
	service := servertest.One(t)
	f := newFounding(t, service, "3")
	configs := []server.Config{f.config("a"), f.config("b"), f.config("c")}
	members := f.start(configs...)
	ctx := testContext(t)
	list, err := members[0].Client().Members(ctx)
	require.NoError(t, err)
	require.Len(t, list, 3)
	for _, m := range list {
		res, err := service.Client().GetOne(ctx, fmt.Sprintf("/_etcd/registry/%s/members/%x", f.token, m.ID))
		require.NoError(t, err)
		require.Equal(t, m.Name+"="+m.PeerURLs[0], string(res.Value))
	}
	_, err = members[1].Client().Put(ctx, "a", []byte("1"))
	require.NoError(t, err)

	_, err = server.Start(ctx, f.config("d"))
	require.ErrorIs(t, err, server.ErrDiscovery)
	require.ErrorContains(t, err, "cluster is full")
	require.NoDirExists(t, filepath.Join(f.dir, "d", "member"))

	members[2].Kill()
	again := configs[2]
	again.Sockets = server.Sockets{}
	require.NoError(t, os.Rename(again.DataDir, again.DataDir+".old"))
	_, err = server.Start(ctx, again)
	require.ErrorIs(t, err, server.ErrStartedBefore)
	require.NoError(t, os.RemoveAll(again.DataDir))
	require.NoError(t, os.Rename(again.DataDir+".old", again.DataDir))
	service.Kill(0)
	got, err := f.start(again)[0].Client().GetOne(ctx, "a")
	require.NoError(t, err)
	require.Equal(t, "1", string(got.Value))
}

// A member that waits for others goes on waiting while the service is away, ends when
// its start is given up, and counts once when it is started again.
func TestDiscoveryWaits(t *testing.T) {
	service := servertest.One(t)
	f := newFounding(t, service, "2")
	var log logtest.Recorder
	cfg := f.config("a")
	cfg.Logger = log.Logger(slog.LevelInfo)
	ctx, cancel := context.WithCancel(testContext(t))
	ended := make(chan error, 1)
	go func() {
		_, err := server.Start(ctx, cfg)
		ended <- err
	}()
	require.NoError(t, log.Await(testContext(t), "waiting for members to register"))
	service.Kill(0)
	service.Restart(0)
	cancel()
	require.ErrorIs(t, <-ended, context.Canceled)
	require.NoDirExists(t, filepath.Join(f.dir, "a", "member"))

	again := cfg
	again.Sockets = server.Sockets{}
	members := f.start(again, f.config("b"))
	list, err := members[0].Client().Members(testContext(t))
	require.NoError(t, err)
	require.Len(t, list, 2)
}

// What is wrong at the service is said, and nothing is founded.
func TestDiscoveryRefuses(t *testing.T) {
	t.Parallel()
	service := servertest.One(t)
	for size, want := range map[string]string{
		"": "size key not found", "many": `size key is bad: "many"`, "0": "size key is bad", "1001": "size key is bad",
	} {
		f := newFounding(t, service, "")
		f.token += "-" + size
		if size != "" {
			_, err := service.Client().Put(testContext(t), "/_etcd/registry/"+f.token+"/_config/size", []byte(size))
			require.NoError(t, err)
		}
		_, err := server.Start(testContext(t), f.config("a"))
		require.ErrorIs(t, err, server.ErrDiscovery)
		require.ErrorContains(t, err, want)
		require.NoDirExists(t, filepath.Join(f.dir, "a", "member"))
	}
	f := newFounding(t, service, "1")
	existing := f.config("a")
	existing.InitialClusterState = "existing"
	_, err := server.Start(testContext(t), existing)
	require.ErrorContains(t, err, "discovery is for new clusters")
	for _, tt := range []struct {
		change func(*server.Config)
		want   string
	}{
		{func(c *server.Config) { c.Membership.Discovery.Token = "" }, "both --discovery-token and --discovery-endpoints must be set"},
		{func(c *server.Config) { c.Membership.Discovery.Endpoints = nil }, "both --discovery-token and --discovery-endpoints must be set"},
		{func(c *server.Config) { c.Membership.Discovery.Endpoints = []string{" "} }, "must not contain empty endpoints"},
		{func(c *server.Config) { c.InitialCluster = "a=http://127.0.0.1:1" }, "multiple discovery or bootstrap flags are set"},
		{func(c *server.Config) { c.Membership.Discovery.Username = "u" }, "needs a password"},
		{func(c *server.Config) { c.Membership.Discovery.Password = "\xe9" }, "--discovery-password: not valid text"},
		{func(c *server.Config) { c.Membership.Discovery.TLS.CA = "/no/such/file" }, "no such file"},
	} {
		cfg := f.config("a")
		tt.change(&cfg)
		_, err := server.Start(testContext(t), cfg)
		require.ErrorContains(t, err, tt.want)
	}
}

// The service may ask for TLS with certificates of both sides, and for a user.
func TestDiscoveryIsSecure(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	pair := authority.Issue("service", "127.0.0.1", "localhost")
	service := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
		cheap(c)
		c.ClientTLS = mutual(authority, pair)
	}))
	service.UseTLS(knows(authority, pair))
	f := newFounding(t, service, "1")
	ctx, c := testContext(t), service.Client()
	for _, err := range []error{
		c.AddUser(ctx, "root", rootPassword), c.AddRole(ctx, "root"), c.GrantRole(ctx, "root", "root"), c.EnableAuth(ctx),
	} {
		require.NoError(t, err)
	}
	cfg := f.config("a")
	d := &cfg.Membership.Discovery
	d.Endpoints = []string{hostOf(d.Endpoints[0])}
	d.TLS = client.TLSFiles{CA: authority.File(), Cert: pair.Cert, Key: pair.Key}
	d.Username, d.Password = "root", "wrong"
	_, err := server.Start(ctx, cfg)
	require.ErrorIs(t, err, client.ErrUnauthenticated)
	good := f.config("a")
	d.Password = rootPassword
	good.Membership.Discovery = *d
	require.Len(t, f.start(good), 1)
}

func TestForcedClusterGrowsAgainWithUnchangedSettings(t *testing.T) {
	t.Parallel()
	c := servertest.Three(t, loose)
	putOn(t, c.Member(0), "kept")
	killAndEmpty(t, c, 1, 2)
	force(t, c, 0)
	ctx, admin := testContext(t), dial(t, c.Endpoints()[0])
	for _, i := range []int{1, 2} {
		_, err := admin.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: c.Config(i).ListenPeerURLs})
		require.NoError(t, err)
		c.Restart(i)
		_, err = c.Member(i).Client().GetOne(ctx, "kept")
		require.NoError(t, err)
	}
}

// Guarantee of server: Founding.
func TestFoundersWait(t *testing.T) {
	t.Parallel()
	for name, all := range map[string]bool{"for all": true, "for one that is loading": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.FoundWithMajority = !all }))
			putOn(t, c.Member(0), "k")
			putOn(t, c.Member(0), "k") // its WAL now records that the first is committed
			c.Kill(0)
			killAndEmpty(t, c, 1, 2)
			release := func() {}
			if !all { // a member listens before it loads its data
				l, err := memnet.ListenAt(c.Config(0).ListenPeerURLs[0])
				require.NoError(t, err)
				release = func() { c.Config(0).Sockets.Peer = l }
			}
			waiting := expectLog(t, c, 1, "waiting for the other founders")
			start(t, c, 1, 2)
			waiting()
			require.False(t, c.Member(1).HasLeader())
			release()
			start(t, c, 0)
			requireRefusedAsEmpty(t, c, 1)
			requireRefusedAsEmpty(t, c, 2)
		})
	}
}

// Guarantee of server: Founding.
func TestEmptiedFounderOfAGrownClusterServesNothing(t *testing.T) {
	t.Parallel()
	c := servertest.One(t, loose)
	c.Add(false)
	c.Add(false)
	putOn(t, c.Member(1), "kept")
	id := c.Member(0).ID()
	killAndEmpty(t, c, 0)
	c.Config(0).ElectionTimeout = 8 * time.Second // so it listens long enough on a busy machine
	start(t, c, 0)
	requireEnds(t, c.Member(0), server.ErrDataLost)
	c.Kill(0)
	require.NoFileExists(t, filepath.Join(c.Config(0).DataDir, "member", "identity"), "it has founded a cluster")
	require.Contains(t, server.Examine(c.Config(0).DataDir).Advice, "latchkey member replace")

	_, err := c.Member(1).Client().RemoveMember(testContext(t), id)
	require.NoError(t, err)
	addAt(t, c, 0, 1)
	start(t, c, 0)
	requireJoinsWhenStartedAgain(t, c, 0)
}
