package web

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/internal/httpguard"
)

// hostCheck refuses requests under a foreign host name, which a web page may have pointed at the member (DNS rebinding).
type hostCheck struct {
	listed  []string // Config.Hosts
	origins []string // Config.Origins
	// allClients extends the check from browsers to every client.
	allClients bool
	next       http.Handler
}

func (c hostCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if c.allows(r) {
		c.next.ServeHTTP(w, r)
		return
	}
	const refusal = "The host name %q is not allowed without TLS. Use an IP address or TLS, or list all of the member's names with --host-whitelist."
	http.Error(w, fmt.Sprintf(refusal, httpguard.Host(r.Host)), http.StatusMisdirectedRequest)
}

func (c hostCheck) allows(r *http.Request) bool {
	host := httpguard.Host(r.Host)
	switch {
	case r.TLS != nil: // the browser has verified the name
		return true
	case c.knows(host):
		return true
	case c.allClients:
		return false
	default:
		return !fromBrowser(r) || c.trustsPage(r.Header.Get("Origin"), host)
	}
}

// knows reports whether a host is listed, or does not depend on DNS.
func (c hostCheck) knows(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return true
	}
	return slices.ContainsFunc(c.listed, func(name string) bool { return name == "*" || httpguard.Host(name) == host })
}

// trustsPage reports whether a browser's request comes from a page of a listed origin. A page's GET to its own host has no
// Origin, so the hosts of those origins count too.
func (c hostCheck) trustsPage(origin, host string) bool {
	return slices.ContainsFunc(c.origins, func(trusted string) bool {
		if trusted == "*" || trusted == origin {
			return true
		}
		u, err := url.Parse(trusted)
		return err == nil && httpguard.Host(u.Host) == host
	})
}

// fromBrowser reports whether a browser has sent a request.
//
// By the Fetch standard, every request but a GET or HEAD has Origin, if only as "null", and a page cannot remove it. That
// covers the gateway. A page's GET to its own host has no Origin, and over plain HTTP usually no Sec-Fetch-Site, which leaves
// the User-Agent. Every browser's has "Gecko". "Mozilla" would also match PowerShell, and Sec-Fetch-Mode would match Node.
func fromBrowser(r *http.Request) bool {
	return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" || strings.Contains(r.UserAgent(), "Gecko")
}
