package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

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
	// ErrStartedBefore: the cluster knows that a member of this id ran already.
	// Without what it had promised it must not come back under that id.
	ErrStartedBefore = errors.New("the member has already been bootstrapped")
)

const (
	// joinTimeout bounds how long a joining member looks for one that answers.
	joinTimeout  = 10 * time.Second
	inquireRetry = 100 * time.Millisecond
	// returnCheckTimeout bounds how long a member of a new cluster waits for signs
	// that it is not new. Normally the connection is refused: no peer is up yet.
	returnCheckTimeout = 2 * time.Second
	boundTimeout       = 50 * time.Millisecond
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
	here := newHostMatcher(ctx, b.cfg.Resolver)
	if b.cfg.Existing {
		if byService {
			return seed, errors.New("discovery is for new clusters: one that joins an existing cluster is given initial-cluster")
		}
		seed.Joining = true
		seed.Members, seed.Identity, err = b.introduce(ctx, b.cfg.PeerURLs, here)
		return seed, err
	}
	mayHaveRun := true
	if byService { // a member that the service did not know is new
		if mayHaveRun, err = b.discover(ctx); err != nil {
			return seed, err
		}
	}
	if seed.Members, seed.Identity, err = initialMembers(b.cfg.Founder, here.sameURLs); err != nil {
		return seed, err
	}
	if byDNS {
		for i := range seed.Members {
			seed.Members[i].Name = "" // all must begin with the same state, and each knows its own name only
		}
	}
	if mayHaveRun {
		err = b.refuseReturn(ctx, seed.Identity)
	}
	return seed, err
}

// inquireUntil repeats firstAnswer until a peer responds or the timeout is over.
func (b *bootstrapper) inquireUntil(ctx context.Context, urls []string, timeout time.Duration) (found, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		f, err := firstAnswer(ctx, urls, b.cfg.Secure)
		if err == nil {
			return f, nil
		}
		select {
		case <-ctx.Done():
			return f, err
		case <-time.After(inquireRetry):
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

// refuseReturn keeps a member whose directory was lost from bootstrapping again: it would forget its votes and the
// entries that it has acknowledged.
func (b *bootstrapper) refuseReturn(ctx context.Context, id wal.Identity) error {
	cluster, err := Parse(b.cfg.InitialCluster)
	if err != nil || len(cluster) < 2 {
		return nil
	}
	timeout := returnCheckTimeout
	if b.cfg.PeersBound { // the others' may be bound already and not served yet
		timeout = boundTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	f, err := firstAnswer(ctx, otherURLs(cluster, b.cfg.Name), b.cfg.Secure)
	if err != nil {
		return nil // no peer is up yet; firstStartCheck asks again
	}
	if err := (newcomer{Identity: id, peerURLs: cluster[b.cfg.Name]}).objection(f); err != nil {
		return err
	}
	if f.cluster != id.ClusterID || slices.ContainsFunc(f.members, func(m state.Member) bool { return m.ID == id.MemberID }) {
		return nil
	}
	return fmt.Errorf("%w: member %s is not, or no longer, one of cluster %s; add it with `latchkey member add %s --peer-urls=...` and start it with initial-cluster-state existing",
		ErrNotAdded, hex(id.MemberID), hex(f.cluster), b.cfg.Name)
}

// introduce finds out, from the members of a running cluster, who this member is
// among them. Its checks are etcd's: initial-cluster must be what the cluster
// has, this member included.
func (b *bootstrapper) introduce(ctx context.Context, advertised []string, p *hostMatcher) ([]state.Member, wal.Identity, error) {
	fail := func(err error) ([]state.Member, wal.Identity, error) { return nil, wal.Identity{}, err }
	cluster, err := Parse(b.cfg.InitialCluster)
	if err != nil {
		return fail(err)
	}
	mine, ok := cluster[b.cfg.Name]
	if !ok {
		return fail(fmt.Errorf("initial-cluster does not name this member, %q", b.cfg.Name))
	}
	if !p.sameURLs(mine, advertised) {
		return fail(fmt.Errorf("initial-cluster says %q is at %s, but initial-advertise-peer-urls is %s",
			b.cfg.Name, strings.Join(mine, ","), strings.Join(advertised, ",")))
	}
	others := otherURLs(cluster, b.cfg.Name)
	if len(others) == 0 {
		return fail(errors.New("initial-cluster names no other member: one that joins names all members, and itself"))
	}
	f, err := b.inquireUntil(ctx, others, joinTimeout)
	if err != nil {
		return fail(fmt.Errorf("cannot fetch cluster info from peer urls: %w", err))
	}
	me, err := match(f.members, cluster, mine, b.cfg.Name, endpoint.Same)
	if err != nil { // perhaps a host is named here and its address is known there
		me, err = match(f.members, cluster, mine, b.cfg.Name, p.sameURLs)
	}
	if err != nil {
		return fail(fmt.Errorf("initial-cluster does not agree with cluster %s: %w", hex(f.cluster), err))
	}
	return f.members, wal.Identity{ClusterID: f.cluster, MemberID: me.ID}, started(me)
}

// match compares the members that there are with those of the initial cluster,
// and returns the one that has this member's URLs.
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
