package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

const (
	// joinTimeout limits how long a member that must not found a cluster waits for a response.
	joinTimeout  = 10 * time.Second
	inquireRetry = 100 * time.Millisecond
	// boundTimeout limits a founder's first poll with PeersBound.
	boundTimeout = 50 * time.Millisecond
)

// BootstrapConfig describes an Empty member.
type BootstrapConfig struct {
	// Founder has the member's name, its advertised peer URLs, initial-cluster and the token.
	datadir.Founder
	// Existing says that the member must not found a cluster.
	Existing bool
	// Known are further members to ask.
	Known     []state.Member
	DNS       DNS
	Discovery Discovery
	// PeersBound says that the peers' sockets may be bound before they are served, as in tests.
	PeersBound bool

	Resolver Resolver
	Network  peer.Network
	Logger   *slog.Logger
}

// Bootstrap returns the seed of an Empty member, as identity.Decide chooses it. It completes b with what it discovers,
// such as InitialCluster.
func (b *BootstrapConfig) Bootstrap(ctx context.Context) (datadir.Seed, error) {
	mayHaveRun, err := b.findMembers(ctx)
	if err != nil {
		return datadir.Seed{}, err
	}
	listed, err := Parse(cmp.Or(b.InitialCluster, formatMember(b.Name, b.PeerURLs)))
	if err != nil {
		return datadir.Seed{}, err
	}
	hosts := newHostMatcher(ctx, b.Resolver)
	mine, err := ownURLs(listed, b.Founder, hosts.sameURLs)
	if err != nil {
		return datadir.Seed{}, err
	}
	settings := identity.Settings{Name: b.Name, PeerURLs: mine, JoinOnly: b.Existing}
	others := append(otherURLs(listed, b.Name), peerURLsOf(b.Known)...)
	if b.Existing {
		return b.awaitCluster(ctx, settings, others, hosts)
	}
	seed, err := initialMembers(b.Founder, hosts.sameURLs)
	if err != nil {
		return seed, err
	}
	if b.DNS.Domain != "" {
		for i := range seed.Members {
			seed.Members[i].Name = "" // all must begin with the same state, and each knows its own name only
		}
	}
	if !mayHaveRun {
		return seed, nil
	}
	return b.foundOrJoin(ctx, settings, others, seed)
}

// findMembers sets initial-cluster from the DNS or a discovery service, if there is one. A member that the service did not
// know cannot have run.
func (b *BootstrapConfig) findMembers(ctx context.Context) (mayHaveRun bool, _ error) {
	byService := len(b.Discovery.Endpoints) > 0
	switch {
	case byService && b.Existing:
		return false, errors.New("discovery is for new clusters: use initial-cluster with initial-cluster-state existing")
	case byService:
		return b.discover(ctx)
	case b.DNS.Domain != "":
		if err := b.findByDNS(ctx); err != nil {
			return false, fmt.Errorf("discovery by SRV records of %s: %w", b.DNS.Domain, err)
		}
	}
	return true, nil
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

// foundOrJoin polls once for a member that may found a cluster, and returns the founder's seed unless it is to join under
// other ids or to exit. It does not wait: the member goes on deciding once it is Provisional and can be asked itself.
func (b *BootstrapConfig) foundOrJoin(ctx context.Context, s identity.Settings, others []string, seed datadir.Seed) (datadir.Seed, error) {
	if b.PeersBound {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, boundTimeout)
		defer cancel()
	}
	// Founders that start together do not respond to each other yet, so the first blank view ends the poll too.
	p := poll(ctx, others, b.Network, func(v identity.View) bool { return v.HasLeader || v.Blank() })
	self := identity.View{ClusterID: seed.Identity.ClusterID, MemberID: seed.Identity.MemberID, Members: seed.Members}
	switch d := identity.Decide(s, self, p); {
	case d.Action == identity.Exit:
		return seed, d.Reason
	case d.Action == identity.Join && !d.KeepsSeed(self):
		b.Logger.Info("joining the running cluster, which expects a member at this one's peer URLs")
		return joiner(d), nil
	case d.Action == identity.Join:
		seed.Founded = true
	}
	return seed, nil
}

// awaitCluster polls for a member that must not found a cluster, until one responds.
func (b *BootstrapConfig) awaitCluster(ctx context.Context, s identity.Settings, others []string, hosts *hostMatcher) (datadir.Seed, error) {
	if len(others) == 0 {
		return datadir.Seed{}, errors.New("initial-cluster names no other member: a joining member must list itself and the members to ask")
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for {
		p := poll(ctx, others, b.Network, func(v identity.View) bool { return v.HasLeader })
		s.PeerURLs = knownAs(s.PeerURLs, p.Views, hosts)
		d := identity.Decide(s, identity.View{}, p)
		switch {
		case d.Action == identity.Join:
			return joiner(d), nil
		case d.Action == identity.Exit:
			return datadir.Seed{}, d.Reason
		case !backoff.Sleep(ctx, inquireRetry):
			return datadir.Seed{}, fmt.Errorf("cannot fetch cluster info from peer urls %s: %w", strings.Join(others, ","), d.Reason)
		}
	}
}

// knownAs returns the peer URLs under which the views list this member: one side may use host names and the other addresses.
func knownAs(mine []string, views []identity.View, hosts *hostMatcher) []string {
	if slices.ContainsFunc(views, func(v identity.View) bool { return v.At(mine).ID != 0 }) {
		return mine
	}
	for _, v := range views {
		for _, m := range v.Members {
			if hosts.sameURLs(m.PeerURLs, mine) {
				return m.PeerURLs
			}
		}
	}
	return mine
}

// joiner returns the seed for a decision to join.
func joiner(d identity.Decision) datadir.Seed {
	// The joiner may become the leader that founds a restored cluster. No view says whether the restore asked for a higher
	// revision, and another joiner's does not even show the restore. A cluster that was not restored ignores the record.
	advance := d.Cluster.Blank()
	return datadir.Seed{
		Joining: true, Members: d.Cluster.Members, Identity: wal.Identity{ClusterID: d.Cluster.ClusterID, MemberID: d.As.ID},
		Record: identity.Record{ID: d.Cluster.ID, Former: d.Cluster.Former, Advance: advance},
	}
}
