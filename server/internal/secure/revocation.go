package secure

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
)

// revocation is the serial numbers that are not accepted any more; nil for none. As in etcd a number counts whoever
// issued the certificate: to refuse one too many is the lesser mistake.
type revocation map[string]struct{}

// parseRevocation reads lists in DER, or any number of them in PEM.
func parseRevocation(content []byte) (revocation, error) {
	lists := [][]byte{content}
	if bytes.Contains(content, []byte("-----BEGIN")) {
		if lists = pemBlocks(content, "X509 CRL"); len(lists) == 0 {
			return nil, errors.New("it holds no revocation list")
		}
	}
	r := make(revocation)
	for _, der := range lists {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, err
		}
		for _, e := range list.RevokedCertificateEntries {
			r[string(e.SerialNumber.Bytes())] = struct{}{}
		}
	}
	return r, nil
}

// union returns the revocations of both, and changes neither.
func (r revocation) union(other revocation) revocation {
	both := make(revocation)
	maps.Copy(both, r)
	maps.Copy(both, other)
	return both
}

// check looks at every certificate that was shown, and at every one of the chains that vouch for it.
func (r revocation) check(shown []*x509.Certificate, chains [][]*x509.Certificate) error {
	for _, chain := range append([][]*x509.Certificate{shown}, chains...) {
		for _, c := range chain {
			if _, revoked := r[string(c.SerialNumber.Bytes())]; revoked {
				return fmt.Errorf("the certificate with serial number %x is revoked", c.SerialNumber)
			}
		}
	}
	return nil
}
