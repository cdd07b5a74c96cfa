// Package httpguard has what the product's HTTP servers share: the checks of where a request comes from, the end of long
// responses when the server shuts down, and the log of errors and panics.
package httpguard

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// The reasons for which a [Guard] refuses a request.
var (
	ErrRemote    = errors.New("only requests from this machine are allowed, and none through a proxy")
	ErrHost      = errors.New("host name not allowed")
	ErrCrossSite = errors.New("cross-site requests are not allowed")
)

// forwardingHeaders are the headers by which proxies, load balancers and tunnels mark a request.
var forwardingHeaders = []string{
	"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Forwarded-Server", "X-Real-Ip",
	"Cf-Connecting-Ip", "True-Client-Ip", "X-Envoy-External-Address",
}

// Guard checks where requests come from. The zero value allows local requests only.
type Guard struct {
	// Hosts are the names and addresses that callers on other machines, or behind a proxy, use for the server.
	// Ports and letter case are ignored.
	Hosts []string
}

// Check returns why a request is refused, or nil. The check of the host name defeats DNS rebinding.
func (g Guard) Check(r *http.Request) error {
	if len(g.Hosts) == 0 && !Local(r) {
		return ErrRemote
	}
	// A browser cannot reach a Unix socket, and other clients make up a host name for it.
	if !g.allows(r.Host) && (!onUnixSocket(r) || forwarded(r)) {
		return fmt.Errorf("%w: %q", ErrHost, Host(r.Host))
	}
	// A proxy that replaces the Host header would otherwise hide a rebound name.
	if host := forwardedHost(r); host != "" && !g.allows(host) {
		return fmt.Errorf("%w: %q", ErrHost, Host(host))
	}
	return g.checkOrigin(r)
}

// checkOrigin refuses a change that a page of another origin has asked for. Over plain HTTP a browser sends only Origin,
// which must then match the host that the browser has used.
func (g Guard) checkOrigin(r *http.Request) error {
	seen := *r
	seen.Host = cmp.Or(forwardedHost(r), r.Host)
	// nginx's $host, which most configurations forward, has no port.
	if origin, err := url.Parse(r.Header.Get("Origin")); err == nil && forwarded(r) && seen.Host == origin.Hostname() {
		seen.Host = origin.Host
	}
	if new(http.CrossOriginProtection).Check(&seen) != nil {
		return fmt.Errorf("%w: origin %q, host %q", ErrCrossSite, r.Header.Get("Origin"), seen.Host)
	}
	return nil
}

func (g Guard) allows(address string) bool {
	host := Host(address)
	return host == "localhost" || isLoopback(host) ||
		host != "" && slices.ContainsFunc(g.Hosts, func(allowed string) bool { return Host(allowed) == host })
}

// Local reports whether a request comes straight from a process on this machine. A proxy that speaks HTTP/1.1 and adds no
// header cannot be told from such a process.
func Local(r *http.Request) bool {
	return (isLoopback(Host(r.RemoteAddr)) || onUnixSocket(r)) && !forwarded(r)
}

// forwarded reports whether a request shows signs of a proxy. Without further settings nginx adds no header, but it
// speaks HTTP/1.0, which browsers and HTTP libraries do not.
func forwarded(r *http.Request) bool {
	return !r.ProtoAtLeast(1, 1) || slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header[name] != nil })
}

// forwardedHost returns the host that the caller has used according to the first proxy, or "".
func forwardedHost(r *http.Request) string {
	if host, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ","); host != "" {
		return strings.TrimSpace(host)
	}
	first, _, _ := strings.Cut(r.Header.Get("Forwarded"), ",")
	for pair := range strings.SplitSeq(first, ";") {
		if name, value, _ := strings.Cut(strings.TrimSpace(pair), "="); strings.EqualFold(name, "host") {
			return strings.Trim(value, `"`)
		}
	}
	return ""
}

func onUnixSocket(r *http.Request) bool {
	_, ok := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr)
	return ok
}

// Host returns the host of an address in lower case, without a port, brackets or a final dot.
func Host(address string) string {
	address = strings.TrimSpace(address)
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.Trim(address, "[]."))
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.IsLoopback()
}
