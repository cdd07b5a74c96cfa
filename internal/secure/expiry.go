package secure

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"slices"
	"time"
)

// Expiry says when the files of a policy stop being valid. A time is zero if the file is not configured.
type Expiry struct {
	// Certificate and ClientCertificate are the earliest expiry in each chain.
	Certificate, ClientCertificate time.Time
	// CA is the earliest expiry among the trusted authorities. One that was renewed under its name counts once, as renewed.
	CA time.Time
}

// Expiry reads the files again if they have changed, as a handshake would.
func (p *Policy) Expiry() Expiry { return p.files.current().expiry }

func chainExpiry(c tls.Certificate) time.Time {
	first := c.Leaf.NotAfter
	for _, der := range c.Certificate[1:] {
		if issuer, err := x509.ParseCertificate(der); err == nil && issuer.NotAfter.Before(first) {
			first = issuer.NotAfter
		}
	}
	return first
}

// authoritiesExpiry needs at least one certificate.
func authoritiesExpiry(list []*x509.Certificate) time.Time {
	bySubject := make(map[string]time.Time)
	for _, c := range list {
		if subject := string(c.RawSubject); c.NotAfter.After(bySubject[subject]) {
			bySubject[subject] = c.NotAfter
		}
	}
	return slices.MinFunc(slices.Collect(maps.Values(bySubject)), time.Time.Compare)
}
