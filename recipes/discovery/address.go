package discovery

import (
	"net"
	"net/url"
	"strings"

	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// warnIfWildcard logs an address that is only for listening. It is not refused, because it works on a single host.
func (r *Registration[M]) warnIfWildcard(addr string) {
	if isWildcard(addr) {
		r.subject().Log.WarnContext(loglimit.Essential(),
			"instance address is a wildcard, so callers will dial their own host; register an address that they can reach",
			"addr", addr)
	}
}

// isWildcard reports whether a host, HOST:PORT or URL has an empty or unspecified host.
func isWildcard(addr string) bool {
	if u, err := url.Parse(addr); err == nil && u.Host != "" {
		addr = u.Host
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = strings.Trim(addr, "[]")
	}
	return host == "" || net.ParseIP(host).IsUnspecified()
}
