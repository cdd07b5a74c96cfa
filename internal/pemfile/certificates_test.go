package pemfile

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
)

func read(t *testing.T, name string) string {
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(content)
}

// requireProblem requires one problem with that reason, or none if reason is empty.
func requireProblem(t *testing.T, problems Problems, reason string) {
	t.Helper()
	if reason == "" {
		require.Empty(t, problems)
		return
	}
	require.Len(t, problems, 1)
	require.Contains(t, problems[0].Reason, reason)
}

func TestCAFiles(t *testing.T) {
	a := certtest.New(t)
	ca, other := read(t, a.File()), read(t, certtest.New(t).File())
	for name, c := range map[string]struct {
		added                    string
		roots, authorities       int // no authorities: the file is refused
		forRoots, forAuthorities string
	}{
		"another CA":           {bom + other, 2, 2, "", ""},
		"other kinds":          {read(t, a.Issue("x").Key) + read(t, a.Revoke("crl", false)), 1, 1, "", ""},
		"trusted":              {strings.ReplaceAll(other, " CERT", " TRUSTED CERT"), 1, 1, "label", "label"},
		"old label":            {strings.ReplaceAll(other, " CERT", " X509 CERT"), 1, 1, "label", "label"},
		"headers":              {strings.Replace(other, begin, begin+"Comment: x\n\n", 1), 1, 2, "headers", ""},
		"invalid":              {first, 1, 0, "cannot be parsed", "cannot be parsed"},
		"invalid after a mark": {bom + first, 1, 0, "cannot be parsed", "cannot be parsed"},
	} {
		t.Run(name, func(t *testing.T) {
			f := parse(t, ca, c.added)
			roots, problems := f.Roots()
			require.Len(t, roots, c.roots)
			requireProblem(t, problems, c.forRoots)
			authorities, problems, err := f.Authorities()
			if c.authorities == 0 {
				require.ErrorContains(t, err, c.forAuthorities)
				return
			}
			require.Len(t, authorities, c.authorities)
			requireProblem(t, problems, c.forAuthorities)
		})
	}
}

func TestKeyPair(t *testing.T) {
	a := certtest.New(t)
	own, other := a.Issue("own"), a.Issue("other")
	cert, key, ca := read(t, own.Cert), read(t, own.Key), read(t, a.File())
	for name, c := range map[string]struct {
		cert, key     string
		length        int
		inCert, inKey string
	}{
		"one file":                    {bom + key + cert + bom + ca, bom + key + cert + bom + ca, 2, "", ""},
		"parameters":                  {cert, encode("EC PARAMETERS", "x") + key, 1, "", ""},
		"cut off":                     {cert + ca[:100], key + key[:100], 1, "no END", "no END"},
		"invalid issuer":              {cert + first, key, 2, "it is sent", ""},
		"invalid issuer after a mark": {cert + bom + first, key, 2, "it is sent", ""},
		"old key after a mark":        {cert, bom + read(t, other.Key) + key, 1, "", "not used"},
		"same key after a mark":       {bom + cert + otherSignature(own.Certificate.Leaf.Raw), key, 2, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			pair, err := KeyPair("cert.pem", parse(t, c.cert), parse(t, c.key))
			require.NoError(t, err)
			require.Equal(t, own.Certificate.Leaf.Raw, pair.Certificate.Certificate[0])
			require.Len(t, pair.Certificate.Certificate, c.length)
			requireProblem(t, pair.CertProblems, c.inCert)
			requireProblem(t, pair.KeyProblems, c.inKey)
		})
	}
	for want, c := range map[string]struct{ cert, key string }{
		"certificate file: it holds no certificate in PEM (the CERTIFICATE block at line 1": {cert[:100], key},
		"certificate file: its first certificate is invalid":                                {first + cert, key},
		"key file: it holds no private key in PEM (the PRIVATE KEY block at line 1":         {cert, key[:100]},
		"does not match the certificate cert.pem (the CERTIFICATE block at line 1":          {" " + cert + ca, key},
		"does not match the certificate cert.pem: tls":                                      {ca + cert, key},
		"does not match the certificate cert.pem: ":                                         {bom + read(t, other.Cert) + cert, key},
		"may be swapped": {key, cert},
		"is encrypted":   {cert, "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END EC PRIVATE KEY-----\n"},
	} {
		_, err := KeyPair("cert.pem", parse(t, c.cert), parse(t, c.key))
		require.ErrorContains(t, err, want)
	}
}

func TestSecondCertificateIsAnUnusedKey(t *testing.T) {
	a := certtest.New(t)
	leaf := read(t, a.Issue("own").Cert)
	for reason, next := range map[string]string{"": read(t, a.File()), "not used": read(t, a.Issue("other").Cert)} {
		_, problems, err := Key(parse(t, leaf, next), PublicKey, func(block []byte) ([]byte, error) { return block, nil })
		require.NoError(t, err)
		requireProblem(t, problems, reason)
	}
}

// otherSignature returns another certificate for the key of the one in der.
func otherSignature(der []byte) string {
	changed := slices.Clone(der)
	changed[len(changed)-1]++
	return encode("CERTIFICATE", string(changed))
}
