package secure

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// revoking is a running policy whose list revokes bob, but not alice.
type revoking struct {
	t          *testing.T
	ca         *certtest.Authority
	alice, bob certtest.Pair
	settings   Settings
	policy     *Policy
	log        logtest.Recorder
}

func newRevoking(t *testing.T) *revoking {
	a := certtest.New(t)
	r := &revoking{t: t, ca: a, alice: a.Issue("alice"), bob: a.Issue("bob")}
	server, client := a.Issue("server"), a.Issue("client")
	r.settings = Settings{
		CertFile: server.Cert, KeyFile: server.Key, ClientCertFile: client.Cert, ClientKeyFile: client.Key,
		TrustedCAFile: a.File(), CRLFile: a.Revoke("crl", false, r.bob), Logger: r.log.Logger(slog.LevelInfo),
	}
	r.policy = policy(t, r.settings)
	return r
}

// requireRevoked checks an incoming and an outgoing connection with the owner of a certificate.
func (r *revoking) requireRevoked(who certtest.Pair, revoked bool) {
	r.t.Helper()
	other := &tls.Config{RootCAs: r.ca.Pool(), ServerName: "localhost", Certificates: []tls.Certificate{who.Certificate}}
	incoming, _ := meet(r.t, r.policy.Server(), other)
	_, outgoing := meet(r.t, other, r.policy.Client("localhost"))
	for _, err := range []error{incoming, outgoing} {
		if revoked {
			require.ErrorContains(r.t, err, "is revoked")
		} else {
			require.NoError(r.t, err)
		}
	}
}

func (r *revoking) logged(text string) int { return strings.Count(r.log.String(), text) }

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	return content
}

func writeFile(t *testing.T, name string, parts ...[]byte) {
	t.Helper()
	require.NoError(t, os.WriteFile(name, slices.Concat(parts...), 0o600))
}

func TestListDoesNotWaitForOtherFiles(t *testing.T) {
	for _, name := range []string{"server.pem", "server.key", "client.pem", "client.key", "ca.pem"} {
		for _, fault := range []string{"missing", "unreadable", "half-written"} {
			t.Run(name+" "+fault, func(t *testing.T) {
				r := newRevoking(t)
				path := r.ca.Dir + "/" + name
				content := readFile(t, path)
				require.NoError(t, os.Remove(path))
				switch fault {
				case "unreadable":
					require.NoError(t, os.Mkdir(path, 0o700))
				case "half-written":
					writeFile(t, path, content[:len(content)/2])
				}
				r.requireRevoked(r.alice, false)
				r.ca.Revoke("crl", false, r.alice)
				r.requireRevoked(r.alice, true)
				require.Equal(t, 1, r.logged("keeping the old one"))

				require.NoError(t, os.RemoveAll(path))
				writeFile(t, path, content)
				r.requireRevoked(r.alice, true)
				require.Equal(t, 1, r.logged("reloaded the revocation list"))
			})
		}
	}
}

func TestListIsReplacedWhileAKeyDoesNotMatch(t *testing.T) {
	r := newRevoking(t)
	before := readFile(t, r.settings.CRLFile)
	writeFile(t, r.settings.CertFile, readFile(t, r.ca.Issue("renewed").Cert))
	r.ca.Revoke("crl", false, r.alice)
	r.requireRevoked(r.alice, true)
	writeFile(t, r.settings.CRLFile, before)
	r.requireRevoked(r.alice, false)
}

// The CA and its list are replaced together, but the old CA stays trusted until the member's new key arrives.
func TestOldCAKeepsItsRevocations(t *testing.T) {
	r := newRevoking(t)
	next := certtest.New(t)
	renewed := next.Issue("server")
	writeFile(t, r.settings.CertFile, readFile(t, renewed.Cert))
	writeFile(t, r.settings.TrustedCAFile, readFile(t, next.File()))
	writeFile(t, r.settings.CRLFile, readFile(t, next.Revoke("crl", false)))
	r.requireRevoked(r.bob, true)
	writeFile(t, r.settings.KeyFile, readFile(t, renewed.Key))
	require.Empty(t, r.policy.files.current().revoked)
}

func TestCAAndListInOneFile(t *testing.T) {
	r := newRevoking(t)
	ca := readFile(t, r.ca.File())
	writeFile(t, r.ca.File(), ca, readFile(t, r.settings.CRLFile))
	r.settings.CRLFile = r.ca.File()
	r.policy = policy(t, r.settings)
	second := certtest.New(t)
	writeFile(t, r.ca.File(), ca, readFile(t, second.File()), readFile(t, r.ca.Revoke("crl", false, r.alice)))
	r.requireRevoked(r.alice, true)
	r.requireRevoked(second.Issue("carol"), false)
}

func TestSerialNumberOfAnotherIssuer(t *testing.T) {
	a := certtest.New(t)
	bob := a.Issue("bob")
	list, err := parseList(readFile(t, a.Revoke("crl", false, bob)))
	require.NoError(t, err)
	sameIssuer := bob.Certificate.Leaf
	otherIssuer := &x509.Certificate{SerialNumber: sameIssuer.SerialNumber, Issuer: pkix.Name{CommonName: "other"}, IsCA: true}
	leaf := &x509.Certificate{SerialNumber: big.NewInt(1)}
	for name, c := range map[string]struct {
		chain   []*x509.Certificate
		revoked bool
	}{
		"a CA of the list's issuer":                     {[]*x509.Certificate{leaf, sameIssuer}, true},
		"a CA of another issuer":                        {[]*x509.Certificate{leaf, otherIssuer}, false},
		"a leaf of another issuer, even with a CA flag": {[]*x509.Certificate{otherIssuer}, true},
	} {
		require.Equal(t, c.revoked, list.check(c.chain, nil) != nil, "%s, presented", name)
		require.Equal(t, c.revoked, list.check(c.chain[:1], [][]*x509.Certificate{c.chain}) != nil, "%s, verified", name)
	}
}

func TestIssuerNamesMatchAsInX509(t *testing.T) {
	a := certtest.New(t)
	ca := a.Issue("intermediate")
	list, err := parseList(readFile(t, a.Revoke("crl", false, ca)))
	require.NoError(t, err)
	issuer := ca.Certificate.Leaf.Issuer.CommonName
	checkUnder := func(commonNames ...string) error {
		var name pkix.RDNSequence
		for _, each := range commonNames {
			name = append(name, pkix.Name{CommonName: each}.ToRDNSequence()...)
		}
		c := &x509.Certificate{SerialNumber: ca.Certificate.Leaf.SerialNumber}
		c.Issuer.FillFromRDNSequence(&name)
		return list.check([]*x509.Certificate{{SerialNumber: big.NewInt(1)}, c}, nil)
	}
	require.Error(t, checkUnder(issuer))
	require.Error(t, checkUnder(" "+strings.ToUpper(issuer)+"  "))
	require.NoError(t, checkUnder("other", issuer))
}

// version1List is from "openssl ca -gencrl" without a crlnumber setting.
const version1List = `-----BEGIN X509 CRL-----
MIGRMDkwCgYIKoZIzj0EAwIwDTELMAkGA1UEAwwCY2EXDTI3MDEwMTIyMzkzMloX
DTI3MDEzMTIyMzkzMlowCgYIKoZIzj0EAwIDSAAwRQIhAIYkF94IR6E5/K5MLP91
nORThv4VFFXf+c4QFmYFB3/IAiAZglSrtZ5/E8zg8bwN/1tgGPszWtkmqdm1c4Dn
I1fx6A==
-----END X509 CRL-----
`

// An unusable list refuses the start. A running member logs it once, and keeps the last good list.
func TestUnusableList(t *testing.T) {
	a := certtest.New(t)
	text, der := readFile(t, a.Revoke("pem", false)), readFile(t, a.Revoke("der", true))
	const replace = "replace it with the CA's complete list"
	version1, _ := pem.Decode([]byte(version1List))
	for name, c := range map[string]struct {
		content       []byte // nil for no file
		cause, remedy string
	}{
		"missing":             {nil, "no such file", "the member's user can read"},
		"empty":               {[]byte{}, "it is empty", replace},
		"version 1":           {[]byte(version1List), "version 1", "crlnumber"},
		"version 1 in DER":    {version1.Bytes, "version 1", "crlnumber"},
		"certificate":         {readFile(t, a.File()), "it holds no revocation list", replace},
		"certificate in DER":  {a.Issue("x").Certificate.Leaf.Raw, "it holds a certificate", replace},
		"half of a list":      {text[:100], "incomplete", replace},
		"half of the second":  {slices.Concat(text, text[:100]), "incomplete", replace},
		"indented second":     {slices.Concat(text, []byte(" "), text), "is indented", replace},
		"only BEGIN disabled": {slices.Concat(text, []byte("# "), text), "is commented out", replace},
		"no second header":    {slices.Concat(text, text[len("-----BEGIN"):]), "incomplete", replace},
		"PEM, then DER":       {slices.Concat(text, der), "mixes PEM", "openssl crl -inform DER"},
		"DER, then PEM":       {slices.Concat(der, []byte("\n"), text), "mixes PEM", "openssl crl -inform DER"},
		"half of a DER list":  {slices.Concat(der, der[:100]), "malformed", replace},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRevoking(t)
			require.NoError(t, os.Remove(r.settings.CRLFile))
			if c.content != nil {
				writeFile(t, r.settings.CRLFile, c.content)
			}
			_, err := New(r.settings)
			require.NoError(t, os.Remove(r.settings.KeyFile)) // which must not hide the list's error
			r.requireRevoked(r.bob, true)
			r.requireRevoked(r.alice, false)
			for _, want := range []string{"client-crl-file", c.cause, c.remedy} {
				require.ErrorContains(t, err, want)
				require.Equal(t, 1, r.logged(want), want)
			}
			r.ca.Revoke("crl", false, r.alice)
			r.requireRevoked(r.alice, true)
		})
	}
}

func TestEachUnusableListIsLogged(t *testing.T) {
	r := newRevoking(t)
	for n := 1; n <= 2; n++ {
		writeFile(t, r.settings.CRLFile, bytes.Repeat([]byte(version1List), n))
		r.requireRevoked(r.bob, true)
		require.Equal(t, n, r.logged("keeping the old one"))
	}
}

func TestEveryListInAFileCounts(t *testing.T) {
	a, b := certtest.New(t), certtest.New(t)
	alice, bob := a.Issue("alice"), b.Issue("bob")
	first, second := readFile(t, a.Revoke("pem", false, alice)), readFile(t, b.Revoke("pem", false, bob))
	bom, newline := []byte("\uFEFF"), []byte("\n")
	for name, content := range map[string][]byte{
		"PEM":    slices.Concat(first, []byte("# -----BEGIN X509 CRL-----\n"), second),
		"CRLF":   bytes.ReplaceAll(slices.Concat(first, second), newline, []byte("\r\n")),
		"joined": slices.Concat(bytes.TrimSpace(first), second),
		"BOM":    slices.Concat(bom, first, bom, second),
		"DER":    slices.Concat(readFile(t, a.Revoke("der", true)), newline, readFile(t, b.Revoke("der", true)), newline),
		"DER with spaces and a certificate": slices.Concat(
			readFile(t, a.Revoke("der", true)), []byte(" \n"), readFile(t, b.Revoke("der", true)), alice.Certificate.Leaf.Raw, newline),
	} {
		list, err := parseList(content)
		require.NoError(t, err, name)
		for _, who := range []certtest.Pair{alice, bob} {
			require.Error(t, list.check([]*x509.Certificate{who.Certificate.Leaf}, nil), name)
		}
	}
}

func parseList(content []byte) (revocation, error) {
	return new(files).parseList(content)
}
