package secure

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Resolver looks names up; net.DefaultResolver is one.
type Resolver interface {
	LookupHost(ctx context.Context, host string) ([]string, error)
	LookupAddr(ctx context.Context, addr string) ([]string, error)
}

// CheckAddress tells whether a certificate may be shown from the address ("ip:port"): it must name it, or a host that
// has it. One that names neither addresses nor hosts is for all, as in etcd. Unlike etcd's, a name that a reverse lookup
// gives counts only if that name has the address too: whoever owns the address may call it what he likes.
func CheckAddress(ctx context.Context, names Resolver, c *x509.Certificate, remote string) error {
	if len(c.IPAddresses) == 0 && len(c.DNSNames) == 0 {
		return nil
	}
	from, err := netip.ParseAddrPort(remote)
	if err != nil {
		return fmt.Errorf("peer address: %w", err)
	}
	addr := from.Addr().Unmap().WithZone("")
	var listed []string
	for _, ip := range c.IPAddresses {
		listed = append(listed, ip.String())
		if a, ok := netip.AddrFromSlice(ip); ok && a.Unmap() == addr {
			return nil
		}
	}
	has := func(name string) bool {
		addrs, err := names.LookupHost(ctx, name)
		return err == nil && slices.ContainsFunc(addrs, func(a string) bool {
			parsed, err := netip.ParseAddr(a)
			return err == nil && parsed.Unmap().WithZone("") == addr
		})
	}
	wild := false
	for _, name := range c.DNSNames {
		if strings.HasPrefix(name, "*.") {
			wild = true
		} else if has(name) {
			return nil
		}
	}
	if wild {
		called, _ := names.LookupAddr(ctx, addr.String()) // that nobody knows it is an answer
		for _, name := range called {
			name = strings.TrimSuffix(name, ".")
			if c.VerifyHostname(name) == nil && has(name) {
				return nil
			}
		}
	}
	return fmt.Errorf("the certificate is valid for %s, but the peer connects from %s", strings.Join(append(listed, c.DNSNames...), ", "), addr)
}
