package server

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
)

// listeners are the sockets of a member.
type listeners struct{ client, peer, http, metrics []net.Listener }

// listen opens the member's sockets, before anything is written, so that a
// port in use costs nothing but the message.
func listen(ctx context.Context, c Config) (listeners, error) {
	var l listeners
	var err error
	if l.client, err = endpoint.Listen(ctx, "client", endpoint.Distinct(c.ListenClientURLs), c.Sockets.Client); err != nil {
		return l, err
	}
	if l.peer, err = endpoint.Listen(ctx, "peer", c.ListenPeerURLs, c.Sockets.Peer); err != nil {
		l.close()
		return l, err
	}
	if err = l.listenWeb(ctx, c.Web); err != nil {
		l.close()
		return l, err
	}
	return l, nil
}

func (l listeners) close() {
	for _, each := range slices.Concat(l.client, l.peer, l.http, l.metrics) {
		_ = each.Close()
	}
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

// listenWeb opens the sockets that serve plain HTTP alone.
func (l *listeners) listenWeb(ctx context.Context, c Web) (err error) {
	if l.http, err = endpoint.Listen(ctx, "client-http", endpoint.Distinct(c.ListenClientHTTPURLs), nil); err != nil {
		return err
	}
	l.metrics, err = endpoint.Listen(ctx, "metrics", endpoint.Distinct(c.ListenMetricsURLs), nil)
	return err
}
