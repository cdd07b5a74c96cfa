package server

import (
	"context"
	"maps"
	"net"
	"slices"

	"github.com/latchkey-go/latchkey/internal/secure"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/peer"
)

// MemberFinder asks a cluster, at its peer URLs, where its members serve clients. It is for a proxy that is configured
// like a member. It is not safe for concurrent use.
type MemberFinder struct {
	cfg     Config
	network peer.Network
	learned []string // peer URLs of the last response
}

// NewMemberFinder returns a finder for the members in c.InitialCluster or c.Membership.DNS. It connects with c.PeerTLS.
func NewMemberFinder(c Config) (*MemberFinder, error) {
	f := &MemberFinder{cfg: c.withDefaults()}
	if !c.Membership.DNS.wanted() {
		if _, err := cluster.Parse(c.InitialCluster); err != nil {
			return nil, err
		}
	}
	if settings := f.cfg.peerSecurity(); settings.Configured() {
		settings.Logger = f.cfg.Logger
		policy, err := secure.New(settings)
		if err != nil {
			return nil, err
		}
		f.network.Client = dialTLS(policy)
	}
	return f, nil
}

// ClientURLs returns the client URLs of all members that have started. It asks the members of its last response and the
// configured ones, so it follows a cluster whose members are all replaced over time.
func (f *MemberFinder) ClientURLs(ctx context.Context) ([]string, error) {
	view, err := cluster.Ask(ctx, f.learned, f.network)
	if err != nil {
		var urls []string
		urls, err = f.configured(ctx)
		if err == nil {
			view, err = cluster.Ask(ctx, urls, f.network)
		}
	}
	if err != nil {
		return nil, err
	}
	var clients []string
	f.learned = nil
	for _, m := range view.Members {
		f.learned = append(f.learned, m.PeerURLs...)
		clients = append(clients, m.ClientURLs...)
	}
	return clients, nil
}

func (f *MemberFinder) configured(ctx context.Context) ([]string, error) {
	if dns := f.cfg.Membership.DNS; dns.wanted() {
		return dns.records().Records(ctx, f.cfg.Membership.resolver)
	}
	initial, err := cluster.Parse(f.cfg.InitialCluster)
	return slices.Concat(slices.Collect(maps.Values(initial))...), err
}

// ListenForClients opens the sockets of c.ListenClientURLs, without TLS, as a member would. The caller closes them.
func ListenForClients(ctx context.Context, c Config) ([]net.Listener, error) {
	return endpoint.Listen(ctx, "client", endpoint.Distinct(c.withDefaults().ListenClientURLs), nil)
}
