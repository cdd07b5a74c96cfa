package secure

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
)

// revocation is the set of revoked certificates; nil for none. Each is in it twice: with its issuer, and with anyIssuer.
type revocation map[certificateID]struct{}

// certificateID is the name of a certificate's issuer, and its serial number.
type certificateID struct{ issuer, serial string }

// anyIssuer is not a distinguished name.
const anyIssuer = "*"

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
		issuer := list.Issuer.String()
		for _, e := range list.RevokedCertificateEntries {
			serial := string(e.SerialNumber.Bytes())
			r[certificateID{issuer, serial}] = struct{}{}
			r[certificateID{anyIssuer, serial}] = struct{}{}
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
// As in etcd, a leaf's serial number counts whoever issued it. A CA's counts only in its issuer's list, because refusing
// a CA by mistake refuses all its certificates.
func (r revocation) check(shown []*x509.Certificate, chains [][]*x509.Certificate) error {
	if len(r) == 0 {
		return nil
	}
	for _, chain := range append([][]*x509.Certificate{shown}, chains...) {
		for i, c := range chain {
			id := certificateID{anyIssuer, string(c.SerialNumber.Bytes())}
			if i > 0 {
				id.issuer = c.Issuer.String()
			}
			if _, revoked := r[id]; revoked {
				return fmt.Errorf("the certificate with serial number %x is revoked", c.SerialNumber)
			}
		}
	}
	return nil
}
