package secure

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/pemfile"
)

// revocation is the set of revoked certificates; nil for none. Each is in it twice: with its issuer, and with anyIssuer.
type revocation map[certificateID]struct{}

// certificateID is the name of a certificate's issuer, and its serial number.
type certificateID struct{ issuer, serial string }

// anyIssuer is not a distinguished name.
const anyIssuer = "*"

// canonicalName ignores letter case and extra spaces, as the comparison of names in RFC 5280 does.
func canonicalName(name pkix.Name) string {
	var canonical strings.Builder
	for _, attribute := range name.Names {
		words := strings.Fields(strings.ToLower(fmt.Sprint(attribute.Value)))
		fmt.Fprintf(&canonical, "%v=%q", attribute.Type, words)
	}
	return canonical.String()
}

var errVersion1 = errors.New("it holds a version 1 revocation list, and only version 2 is supported: " +
	"for openssl ca -gencrl, write 01 to a new file, set crlnumber to that file in the CA's section of the configuration, and generate the list again")

// notAList adds the remedy to the reason why a file cannot be parsed.
func notAList(cause error) error {
	return fmt.Errorf("not a revocation list in PEM or DER: %w: replace it with the CA's complete list, as from openssl ca -gencrl", cause)
}

// parseRevocation reads one or more lists, in PEM or in DER. blocks is the parsed content if that is PEM. Its errors name the
// cause and the remedy.
func parseRevocation(content []byte, blocks pemfile.File) (revocation, error) {
	lists, err := splitLists(content, blocks)
	if err != nil {
		return nil, notAList(err)
	}
	r := make(revocation)
	for _, der := range lists {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, explainParseError(der, err)
		}
		issuer := canonicalName(list.Issuer)
		for _, e := range list.RevokedCertificateEntries {
			serial := string(e.SerialNumber.Bytes())
			r[certificateID{issuer, serial}] = struct{}{}
			r[certificateID{anyIssuer, serial}] = struct{}{}
		}
	}
	return r, nil
}

// splitLists returns the DER encoding of each list in a file.
func splitLists(content []byte, blocks pemfile.File) ([][]byte, error) {
	if len(bytes.TrimSpace(content)) == 0 {
		return nil, errors.New("it is empty")
	}
	if !pemfile.IsPEM(content) {
		lists := slices.DeleteFunc(splitDER(content), isCertificate)
		if len(lists) == 0 {
			return nil, errors.New("it holds a certificate")
		}
		return lists, nil
	}
	var lists [][]byte
	for _, b := range blocks.WithLabel(pemfile.RevocationList) {
		lists = append(lists, b.Bytes)
	}
	switch {
	case bytes.IndexByte(content, asn1.TagOID) >= 0: // a control character, which every list in DER has
		return nil, errors.New("it mixes PEM with binary data (openssl crl -inform DER converts a list to PEM)")
	case slices.ContainsFunc(blocks.Damaged, func(p pemfile.Problem) bool { return p.IsActiveList }): // its revocations would be lost
		return nil, blocks.Damaged.Explain(errors.New("a PEM block is incomplete or damaged"))
	case len(lists) == 0:
		return nil, blocks.Damaged.Explain(errors.New("it holds no revocation list"))
	}
	return lists, nil
}

// splitDER splits concatenated DER sequences. The last part may be malformed. Other trailing bytes are ignored, as in x509.
func splitDER(content []byte) (parts [][]byte) {
	const sequenceTag = 0x30
	for {
		var first asn1.RawValue
		rest, err := asn1.Unmarshal(content, &first)
		if err != nil {
			return append(parts, content)
		}
		parts = append(parts, first.FullBytes)
		rest = bytes.TrimLeft(rest, " \t\r\n")
		if len(rest) == 0 || rest[0] != sequenceTag {
			return parts
		}
		content = rest
	}
}

func isCertificate(der []byte) bool {
	_, err := x509.ParseCertificate(der)
	return err == nil
}

// explainParseError recognizes a version 1 list, for which x509 only reports an unsupported version.
func explainParseError(der []byte, cause error) error {
	var version1 struct {
		List struct { // no version field comes first
			Signature  pkix.AlgorithmIdentifier
			Issuer     asn1.RawValue
			ThisUpdate time.Time
		}
	}
	if _, err := asn1.Unmarshal(der, &version1); err == nil {
		return errVersion1
	}
	return notAList(cause)
}

// union returns the revocations of both, and changes neither.
func (r revocation) union(other revocation) revocation {
	both := make(revocation)
	maps.Copy(both, r)
	maps.Copy(both, other)
	return both
}

// check looks at every certificate that was shown, and at every one of the chains that vouch for it.
// As in etcd, a leaf's serial number counts in any list. A CA's counts only in its issuer's list, because refusing
// a CA by mistake refuses all its certificates.
func (r revocation) check(shown []*x509.Certificate, chains [][]*x509.Certificate) error {
	if len(r) == 0 {
		return nil
	}
	for _, chain := range append([][]*x509.Certificate{shown}, chains...) {
		for i, c := range chain {
			id := certificateID{anyIssuer, string(c.SerialNumber.Bytes())}
			if i > 0 {
				id.issuer = canonicalName(c.Issuer)
			}
			if _, revoked := r[id]; revoked {
				return fmt.Errorf("the certificate with serial number %x is revoked", c.SerialNumber)
			}
		}
	}
	return nil
}
