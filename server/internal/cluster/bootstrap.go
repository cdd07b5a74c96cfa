package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// ErrNotAdded means that the running cluster does not expect this member.
var ErrNotAdded = errors.New("the cluster has no such member")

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

// Bootstrap returns what the member's directory is to be created from. It completes b with what it discovers, such as
// InitialCluster.
func (b *BootstrapConfig) Bootstrap(ctx context.Context) (seed datadir.Seed, err error) {
	byDNS, byService := b.DNS.Domain != "", len(b.Discovery.Endpoints) > 0
	if byDNS {
		if err := b.findByDNS(ctx); err != nil {
			return seed, fmt.Errorf("discovery by SRV records of %s: %w", b.DNS.Domain, err)
		}
	}
	hosts := newHostMatcher(ctx, b.Resolver)
	if b.Existing {
		if byService {
			return seed, errors.New("discovery is for new clusters: use initial-cluster with initial-cluster-state existing")
		}
		return b.join(ctx, hosts)
	}
	mayHaveRun := true
	if byService { // a member that the service did not know is new
		if mayHaveRun, err = b.discover(ctx); err != nil {
			return seed, err
		}
	}
	if seed, err = initialMembers(b.Founder, hosts.sameURLs); err != nil {
		return seed, err
	}
	if byDNS {
		for i := range seed.Members {
			seed.Members[i].Name = "" // all must begin with the same state, and each knows its own name only
		}
	}
	if mayHaveRun {
		return b.checkNew(ctx, seed)
	}
	return seed, nil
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
// entries that it has acknowledged. It returns the founder's seed, or that of a new member if a running cluster expects
// one at its peer URLs. initial-cluster then need not list the current members: founders often share their settings.
func (b *BootstrapConfig) checkNew(ctx context.Context, seed datadir.Seed) (datadir.Seed, error) {
	cluster, err := Parse(b.InitialCluster)
	if err != nil || len(cluster) < 2 {
		return seed, nil
	}
	timeout := checkNewTimeout
	if b.PeersBound { // the others' may be bound already and not served yet
		timeout = boundTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	v, err := Ask(ctx, otherURLs(cluster, b.Name), b.Secure)
	if err != nil {
		return seed, nil // no peer is up yet; checkFirstStart asks again
	}
	id := seed.Identity
	self := identity.Self{
		View:     identity.View{ClusterID: id.ClusterID, MemberID: id.MemberID, Members: seed.Members},
		PeerURLs: cluster[b.Name], FirstStart: true,
	}
	if verdict, reason := identity.Judge(self, v); verdict == identity.Lost {
		return seed, reason
	}
	if m := v.At(self.PeerURLs); !v.Blank() && m.ID != 0 && m.ID != id.MemberID && m.Name == "" && !identity.HasRun(m) {
		b.Logger.Info("joining the running cluster, which has added a member at this one's peer URLs")
		return joining(v, m), nil
	}
	if v.ClusterID != id.ClusterID || slices.ContainsFunc(v.Members, func(m state.Member) bool { return m.ID == id.MemberID }) {
		return seed, nil
	}
	return seed, fmt.Errorf("%w: member %s is not, or no longer, one of cluster %s; add it with `latchkey member add %s --peer-urls=%s`",
		ErrNotAdded, hex(id.MemberID), hex(v.ClusterID), b.Name, strings.Join(self.PeerURLs, ","))
}

// join asks a running cluster for this member's id. As in etcd, initial-cluster must list exactly the cluster's members.
func (b *BootstrapConfig) join(ctx context.Context, p *hostMatcher) (seed datadir.Seed, _ error) {
	cluster, err := Parse(b.InitialCluster)
	if err != nil {
		return seed, err
	}
	mine, err := ownURLs(cluster, b.Founder, p.sameURLs)
	if err != nil {
		return seed, err
	}
	others := otherURLs(cluster, b.Name)
	if len(others) == 0 {
		return seed, errors.New("initial-cluster names no other member: a joining member must list all members, itself included")
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	v, err := Ask(ctx, others, b.Secure)
	for err != nil && backoff.Sleep(ctx, inquireRetry) {
		v, err = Ask(ctx, others, b.Secure)
	}
	if err != nil {
		return seed, fmt.Errorf("cannot fetch cluster info from peer urls: %w", err)
	}
	me, err := match(v.Members, cluster, mine, b.Name, endpoint.Same)
	if err != nil { // one side may use host names and the other addresses
		me, err = match(v.Members, cluster, mine, b.Name, p.sameURLs)
	}
	if err != nil {
		return seed, fmt.Errorf("initial-cluster does not agree with cluster %s: %w", hex(v.ClusterID), err)
	}
	return joining(v, me), identity.CheckNeverRan(me)
}

// joining returns the seed of member me of the cluster that v describes.
func joining(v identity.View, me state.Member) datadir.Seed {
	return datadir.Seed{
		Joining: true, Members: v.Members, Identity: wal.Identity{ClusterID: v.ClusterID, MemberID: me.ID},
		Record: identity.Record{ID: v.ID, Former: v.Former},
	}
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
	listed := slices.Collect(maps.Values(cluster))
	for _, m := range members {
		if !slices.ContainsFunc(listed, func(urls []string) bool { return same(m.PeerURLs, urls) }) {
			return me, fmt.Errorf("PeerURLs: no match found for existing member (%s, %s)", hex(m.ID), strings.Join(m.PeerURLs, ","))
		}
	}
	return me, nil
}
