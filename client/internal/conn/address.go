package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// endpointsMax bounds the configured endpoints, and the fallbacks.
const endpointsMax = 64

// CleanEndpoints splits comma-separated lists, and drops the space around each endpoint and the empty entries of a list.
func CleanEndpoints(list []string) ([]string, error) {
	var names []string
	for _, entry := range list {
		parts := strings.Split(entry, ",")
		if strings.HasPrefix(entry, "unix") && slices.ContainsFunc(parts, isPathFragment) {
			parts = []string{entry} // one socket whose path contains a comma
		}
		for _, name := range parts {
			name = charset.TrimSpace(name)
			if name != "" {
				names = append(names, name)
			}
		}
	}
	switch {
	case len(names) == 0:
		return nil, errors.New("is empty")
	case len(names) > endpointsMax:
		return nil, fmt.Errorf("has %d entries; the limit is %d", len(names), endpointsMax)
	}
	return names, nil
}

func isPathFragment(part string) bool {
	return strings.TrimSpace(part) != "" && !strings.Contains(part, ":")
}

// address is a parsed endpoint.
type address struct {
	network string // "tcp" or "unix"
	target  string // "host:port", or a path
	secure  bool   // TLS is used
}

// parseEndpoint parses an endpoint for a client whose Config.TLS is conf.
func parseEndpoint(name string, conf *tls.Config) (address, error) {
	if !strings.Contains(name, "://") {
		if path, ok := strings.CutPrefix(name, "unix:"); ok {
			return address{"unix", path, conf != nil}, nil
		}
		return address{"tcp", name, conf != nil}, nil
	}
	u, err := url.Parse(name)
	if err != nil {
		return address{}, err
	}
	switch u.Scheme {
	case "http":
		if conf != nil {
			return address{}, errors.New("scheme is http, but Config.TLS is set")
		}
		return address{"tcp", u.Host, false}, nil
	case "https":
		return address{"tcp", u.Host, true}, nil
	case "unix", "unixs":
		return address{"unix", u.Host + u.Path, conf != nil || u.Scheme == "unixs"}, nil
	}
	return address{}, fmt.Errorf("unsupported scheme %q; use http, https, unix or unixs", u.Scheme)
}

// local reports whether the address means "this machine", and so another server on every machine.
func (a address) local() bool {
	host, _, _ := net.SplitHostPort(a.target)
	ip := net.ParseIP(host)
	return a.network == "unix" || host == "" || strings.EqualFold(host, "localhost") || ip.IsLoopback() || ip.IsUnspecified()
}

// dial connects, resolving the name each time. Normally the resolver's first working address is taken. An attempt above 0
// selects among the addresses instead, so that a name with several members behind it does not always lead to the same.
func (a address) dial(ctx context.Context, attempt uint32) (net.Conn, error) {
	target := a.target
	if host, port, err := net.SplitHostPort(target); attempt > 0 && a.network == "tcp" && err == nil {
		if ips, _ := net.DefaultResolver.LookupHost(ctx, host); len(ips) > 1 { // the dial reports a failed lookup
			slices.Sort(ips)
			target = net.JoinHostPort(ips[attempt%uint32(len(ips))], port)
		}
	}
	return (&net.Dialer{}).DialContext(ctx, a.network, target)
}

// usableFallbacks returns the advertised URLs that may stand in for the configured endpoints. It leaves out those that
// are configured already, those without TLS if any configured endpoint has it, and local ones (a member's default) unless
// the cluster is known to be on this machine.
func usableFallbacks(advertised, configured []string, conf *tls.Config) []string {
	var known []address
	needTLS, sameMachine := false, false
	for _, name := range configured {
		a, _ := parseEndpoint(name, conf) // checked when it was configured
		known = append(known, a)
		needTLS, sameMachine = needTLS || a.secure, sameMachine || a.local()
	}
	var usable []string
	for _, name := range advertised {
		a, err := parseEndpoint(name, conf)
		if err != nil || slices.Contains(known, a) || needTLS && !a.secure || a.local() && !sameMachine {
			continue
		}
		if known = append(known, a); len(usable) < endpointsMax {
			usable = append(usable, name)
		}
	}
	return usable
}
