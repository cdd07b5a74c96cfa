package server

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/peer"
)

// listeners are the sockets of a member.
type listeners struct{ client, peer, http, metrics []net.Listener }

// onceListener makes every call of Close wait until the socket is closed. Of concurrent calls on a net.TCPListener only
// the first does, so a member could end while its port was still in use.
type onceListener struct {
	net.Listener
	close func() error
}

func (l *onceListener) Close() error { return l.close() }

// listen opens the member's sockets, before anything is written, so that a
// port in use leaves no data directory behind.
func listen(ctx context.Context, c Config) (l listeners, err error) {
	open := func(kind string, urls []string, given net.Listener) (sockets []net.Listener) {
		if err == nil {
			sockets, err = endpoint.Listen(ctx, kind, urls, given)
		}
		for i, each := range sockets {
			sockets[i] = &onceListener{Listener: each, close: sync.OnceValue(each.Close)}
		}
		return sockets
	}
	l.client = open("client", endpoint.Distinct(c.ListenClientURLs), c.Sockets.Client)
	l.peer = open("peer", c.ListenPeerURLs, c.Sockets.Peer)
	l.http = open("client-http", endpoint.Distinct(c.Web.ListenClientHTTPURLs), nil)
	l.metrics = open("metrics", endpoint.Distinct(c.Web.ListenMetricsURLs), nil)
	if err != nil {
		l.close()
	}
	return l, err
}

func (l listeners) close() {
	for _, each := range slices.Concat(l.client, l.peer, l.http, l.metrics) {
		_ = each.Close()
	}
}

// virtualListener is a listener of Config.Sockets on a network of its own, such as the one in memory that tests use.
type virtualListener interface {
	DialVirtual(ctx context.Context, network, address string) (net.Conn, error)
}

// peerNetwork returns how the member connects to other members: through the network that it listens on.
func (s *server) peerNetwork() peer.Network {
	network := s.security.peerTLS(s.cfg)
	if l, ok := s.cfg.Sockets.Peer.(virtualListener); ok {
		network.Dial = l.DialVirtual
	}
	return network
}

// advertisePeers returns what other members are told to connect to.
// A member that listens on all addresses, and advertises none, is where InitialCluster says if the ports agree.
func (l listeners) advertisePeers(c Config) []string {
	urls := advertised(c.AdvertisePeerURLs, c.ListenPeerURLs, l.peer)
	wildcard := slices.ContainsFunc(l.peer, func(each net.Listener) bool {
		a, ok := each.Addr().(*net.TCPAddr)
		return ok && a.IP.IsUnspecified()
	})
	initial, _ := cluster.Parse(c.InitialCluster) // nil if there is none
	if mine := initial[c.Name]; wildcard && len(c.AdvertisePeerURLs) == 0 && endpoint.Same(endpoint.Ports(mine), endpoint.Ports(urls)) {
		return mine
	}
	return urls
}

// advertiseClients returns what clients are told to connect to.
func (l listeners) advertiseClients(c Config) []string {
	return advertised(c.AdvertiseClientURLs, endpoint.Distinct(c.ListenClientURLs), l.client)
}

func advertised(given, listened []string, open []net.Listener) []string {
	var urls []string
	for _, u := range given {
		urls = append(urls, strings.TrimSuffix(u, "/"))
	}
	if len(urls) > 0 {
		return urls
	}
	for i, each := range open {
		urls = append(urls, endpoint.AsSecure(endpoint.Of(each), listened[min(i, len(listened)-1)]))
	}
	return urls
}
