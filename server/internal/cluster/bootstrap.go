package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Errors of a member that has no data directory yet.
var (
	// ErrNotAdded: the running cluster does not expect this member.
	ErrNotAdded = errors.New("the cluster has no such member")
	// ErrStartedBefore: a member with this id has run, and must not return without its data.
	ErrStartedBefore = errors.New("the member has already been bootstrapped")
)

const (
	// joinTimeout limits how long a joining member waits for a response.
	joinTimeout  = 10 * time.Second
	inquireRetry = 100 * time.Millisecond
	// checkNewTimeout limits checkNew. Normally no peer is up yet, and it ends at once.
	checkNewTimeout = 2 * time.Second
	boundTimeout    = 50 * time.Millisecond
)

// BootstrapConfig describes a member that has no data yet.
type BootstrapConfig struct {
	// Founder has the member's name, its advertised peer URLs, initial-cluster and the token.
	datadir.Founder
	// Existing says that the member joins a running cluster.
	Existing  bool
	DNS       DNS
	Discovery Discovery
	// PeersBound says that the peers' sockets may be bound before they are served, as in tests.
	PeersBound bool

	Resolver Resolver
	Secure   peer.Secure
	Logger   *slog.Logger
}

// Bootstrap returns what the member's directory is to be created from, and initial-cluster as given or discovered.
func Bootstrap(ctx context.Context, c BootstrapConfig) (seed datadir.Seed, initialCluster string, err error) {
	b := &bootstrapper{cfg: c}
	seed, err = b.run(ctx)
	return seed, b.cfg.InitialCluster, err
}

// bootstrapper completes cfg with what it discovers.
type bootstrapper struct{ cfg BootstrapConfig }

func (b *bootstrapper) run(ctx context.Context) (seed datadir.Seed, err error) {
	byDNS, byService := b.cfg.DNS.Domain != "", len(b.cfg.Discovery.Endpoints) > 0
	if byDNS {
		if err := b.findByDNS(ctx); err != nil {
			return seed, err
		}
	}
	hosts := newHostMatcher(ctx, b.cfg.Resolver)
	if b.cfg.Existing {
		if byService {
			return seed, errors.New("discovery is for new clusters: use initial-cluster with initial-cluster-state existing")
		}
		seed.Joining = true
		seed.Members, seed.Identity, err = b.join(ctx, hosts)
		return seed, err
	}
	mayHaveRun := true
	if byService { // a member that the service did not know is new
		if mayHaveRun, err = b.discover(ctx); err != nil {
			return seed, err
		}
	}
	if seed.Members, seed.Identity, err = initialMembers(b.cfg.Founder, hosts.sameURLs); err != nil {
		return seed, err
	}
	if byDNS {
		for i := range seed.Members {
			seed.Members[i].Name = "" // all must begin with the same state, and each knows its own name only
		}
	}
	if mayHaveRun {
		err = b.checkNew(ctx, seed.Identity)
	}
	return seed, err
}

// inquireUntil repeats firstResponse until a peer responds or the timeout is over.
func (b *bootstrapper) inquireUntil(ctx context.Context, urls []string, timeout time.Duration) (peerView, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		v, err := firstResponse(ctx, urls, b.cfg.Secure)
		if err == nil || !backoff.Sleep(ctx, inquireRetry) {
			return v, err
		}
	}
}

// otherURLs are the peer URLs of all members of the initial cluster but name.
func otherURLs(cluster map[string][]string, name string) (urls []string) {
	for n, u := range cluster {
		if n != name {
			urls = append(urls, u...)
		}
	}
	slices.Sort(urls)
	return urls
}

// checkNew keeps a member whose directory was lost from bootstrapping again: it would forget its votes and the
// entries that it has acknowledged.
func (b *bootstrapper) checkNew(ctx context.Context, id wal.Identity) error {
	cluster, err := Parse(b.cfg.InitialCluster)
	if err != nil || len(cluster) < 2 {
		return nil
	}
	timeout := checkNewTimeout
	if b.cfg.PeersBound { // the others' may be bound already and not served yet
		timeout = boundTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	v, err := firstResponse(ctx, otherURLs(cluster, b.cfg.Name), b.cfg.Secure)
	if err != nil {
		return nil // no peer is up yet; checkFirstStart asks again
	}
	if err := (newMember{Identity: id, peerURLs: cluster[b.cfg.Name]}).conflict(v); err != nil {
		return err
	}
	if v.cluster != id.ClusterID || slices.ContainsFunc(v.members, func(m state.Member) bool { return m.ID == id.MemberID }) {
		return nil
	}
	return fmt.Errorf("%w: member %s is not, or no longer, one of cluster %s; add it with `latchkey member add %s --peer-urls=...` and start it with initial-cluster-state existing",
		ErrNotAdded, hex(id.MemberID), hex(v.cluster), b.cfg.Name)
}

// join asks a running cluster for this member's id. As in etcd, initial-cluster must list exactly the cluster's members.
func (b *bootstrapper) join(ctx context.Context, p *hostMatcher) ([]state.Member, wal.Identity, error) {
	fail := func(err error) ([]state.Member, wal.Identity, error) { return nil, wal.Identity{}, err }
	cluster, err := Parse(b.cfg.InitialCluster)
	if err != nil {
		return fail(err)
	}
	mine, err := ownURLs(cluster, b.cfg.Founder, p.sameURLs)
	if err != nil {
		return fail(err)
	}
	others := otherURLs(cluster, b.cfg.Name)
	if len(others) == 0 {
		return fail(errors.New("initial-cluster names no other member: a joining member must list all members, itself included"))
	}
	v, err := b.inquireUntil(ctx, others, joinTimeout)
	if err != nil {
		return fail(fmt.Errorf("cannot fetch cluster info from peer urls: %w", err))
	}
	me, err := match(v.members, cluster, mine, b.cfg.Name, endpoint.Same)
	if err != nil { // one side may use host names and the other addresses
		me, err = match(v.members, cluster, mine, b.cfg.Name, p.sameURLs)
	}
	if err != nil {
		return fail(fmt.Errorf("initial-cluster does not agree with cluster %s: %w", hex(v.cluster), err))
	}
	return v.members, wal.Identity{ClusterID: v.cluster, MemberID: me.ID}, checkNeverRan(me)
}

// match compares the cluster's members with initial-cluster, and returns the one that has this member's URLs.
func match(members []state.Member, cluster map[string][]string, mine []string, name string, same func(a, b []string) bool) (me state.Member, _ error) {
	for _, m := range members {
		if same(m.PeerURLs, mine) {
			me = m
		}
	}
	if me.ID == 0 {
		return me, fmt.Errorf("%w: none is at %s; run `latchkey member add %s --peer-urls=%s` first",
			ErrNotAdded, strings.Join(mine, ","), name, strings.Join(mine, ","))
	}
	if len(members) != len(cluster) {
		return me, fmt.Errorf("member count is unequal: the cluster has %d members, initial-cluster names %d", len(members), len(cluster))
	}
	for _, m := range members {
		known := false
		for _, urls := range cluster {
			known = known || same(m.PeerURLs, urls)
		}
		if !known {
			return me, fmt.Errorf("PeerURLs: no match found for existing member (%s, %s)", hex(m.ID), strings.Join(m.PeerURLs, ","))
		}
	}
	return me, nil
}
