package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/endpoint"
)

// lookupTimeout limits one DNS lookup.
const lookupTimeout = 5 * time.Second

// DNS says where the SRV records of the members are. Without a domain there are none.
type DNS struct{ Domain, Service string }

// Resolver is the part of net.Resolver that a member uses.
type Resolver interface {
	LookupSRV(ctx context.Context, service, proto, name string) (cname string, records []*net.SRV, err error)
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// findByDNS sets initial-cluster from the records, and the peer URL by which they name this member: the others know it
// by that, even if it advertises the address that the name resolves to.
func (b *BootstrapConfig) findByDNS(ctx context.Context) error {
	urls, err := b.DNS.Records(ctx, b.Resolver)
	if err != nil {
		return err
	}
	mine, err := pickMine(newHostMatcher(ctx, b.Resolver), urls, b.PeerURLs, b.Name)
	if err != nil {
		return err
	}
	parts := make([]string, len(urls))
	for i, u := range urls {
		parts[i] = u + "=" + u // the others' names are not known
	}
	parts[slices.Index(urls, mine)] = b.Name + "=" + mine
	b.InitialCluster, b.PeerURLs = strings.Join(parts, ","), []string{mine}
	b.Logger.Info("found the members in the DNS", "domain", b.DNS.Domain, "initial-cluster", b.InitialCluster)
	return nil
}

// Records returns the sorted peer URLs of the records. A service may have none, but a failed lookup is an error, since
// its members would be left out.
func (d DNS) Records(ctx context.Context, names Resolver) ([]string, error) {
	var urls []string
	var missing []error
	for _, each := range []struct{ scheme, service string }{{"https", "etcd-server-ssl"}, {"http", "etcd-server"}} {
		if d.Service != "" {
			each.service += "-" + d.Service
		}
		asking, cancel := context.WithTimeout(ctx, lookupTimeout)
		_, found, err := names.LookupSRV(asking, each.service, "tcp", d.Domain)
		cancel()
		if no := (*net.DNSError)(nil); errors.As(err, &no) && no.IsNotFound {
			missing = append(missing, err)
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("error querying DNS SRV records for _%s: %w", each.service, err)
		}
		for _, r := range found {
			urls = append(urls, each.scheme+"://"+net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port))))
		}
	}
	slices.Sort(urls)
	urls = slices.Compact(urls)
	switch {
	case len(urls) == 0:
		return nil, fmt.Errorf("%w: there are none: %w", ErrDiscovery, errors.Join(missing...))
	case len(urls) > discoveryMembersMax:
		return nil, fmt.Errorf("%w: there are %d, more than %d", ErrDiscovery, len(urls), discoveryMembersMax)
	}
	return urls, nil
}

// pickMine returns which of the URLs is this member's.
func pickMine(p *hostMatcher, urls, advertised []string, name string) (string, error) {
	if len(advertised) != 1 {
		return "", fmt.Errorf("%w: each record is a member, and this one has several initial-advertise-peer-urls", ErrDiscovery)
	}
	var mine []string
	for _, u := range urls {
		switch same, scheme := p.same(u, advertised[0]); {
		case same && !scheme:
			return "", fmt.Errorf("%w: the record for %s has a scheme mismatch with %s", ErrDiscovery, u, advertised[0])
		case same:
			mine = append(mine, u)
		}
	}
	switch len(mine) {
	case 0:
		return "", errors.Join(fmt.Errorf("%w: cannot find local etcd member %q in SRV records: none of %s is %s",
			ErrDiscovery, name, strings.Join(urls, ", "), advertised[0]), p.failed)
	case 1:
		return mine[0], nil
	default:
		return "", fmt.Errorf("%w: more than one record is this member: %s", ErrDiscovery, strings.Join(mine, ", "))
	}
}

// hostMatcher tells whether URLs lead to the same socket, by name or by address. One goroutine owns it.
type hostMatcher struct {
	lookup func(host string) ([]netip.Addr, error)
	known  map[string][]netip.Addr
	failed error // the last failed lookup, if any
}

// newHostMatcher returns a hostMatcher whose lookups end with ctx.
func newHostMatcher(ctx context.Context, names Resolver) *hostMatcher {
	return &hostMatcher{known: make(map[string][]netip.Addr), lookup: func(host string) ([]netip.Addr, error) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		return names.LookupNetIP(ctx, "ip", host)
	}}
}

// same reports whether two URLs have the same host and port, and scheme whether
// they have the same scheme as well.
func (p *hostMatcher) same(a, b string) (same, scheme bool) {
	u, errU := url.Parse(a)
	v, errV := url.Parse(b)
	if cmp.Or(errU, errV) != nil || u.Port() != v.Port() {
		return false, false
	}
	hosts := [2]string{strings.TrimSuffix(u.Hostname(), "."), strings.TrimSuffix(v.Hostname(), ".")}
	same = strings.EqualFold(hosts[0], hosts[1]) ||
		slices.ContainsFunc(p.addresses(hosts[0]), func(addr netip.Addr) bool { return slices.Contains(p.addresses(hosts[1]), addr) })
	return same, u.Scheme == v.Scheme
}

// addresses resolves a host; nil if that fails. After one timeout no further lookup is made.
func (p *hostMatcher) addresses(host string) []netip.Addr {
	found, ok := p.known[host]
	if no := (*net.DNSError)(nil); ok || errors.As(p.failed, &no) && no.IsTimeout || errors.Is(p.failed, context.DeadlineExceeded) {
		return found
	}
	found, err := p.lookup(host)
	if err != nil {
		p.failed = err
	}
	for i, addr := range found {
		found[i] = addr.Unmap()
	}
	p.known[host] = found
	return found
}

// sameURLs reports whether two lists have the same URLs, or URLs of the same sockets.
func (p *hostMatcher) sameURLs(a, b []string) bool {
	if endpoint.Same(a, b) {
		return true
	}
	if len(a) != len(b) {
		return false
	}
	left := slices.Clone(b)
	for _, u := range a {
		i := slices.IndexFunc(left, func(v string) bool {
			same, scheme := p.same(u, v)
			return same && scheme
		})
		if i < 0 {
			return false
		}
		left = slices.Delete(left, i, i+1)
	}
	return true
}
