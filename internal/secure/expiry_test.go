package secure

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestExpiryFollowsTheFiles(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	year := func(n int) time.Time { return time.Date(2100+n, 1, 1, 0, 0, 0, 0, time.UTC) }
	cert := func(name string, n int) []byte {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: year(n)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		require.NoError(t, err)
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	dir := t.TempDir()
	write := func(name string, blocks ...[]byte) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), slices.Concat(blocks...), 0o600))
		return filepath.Join(dir, name)
	}
	s := Settings{CertFile: write("cert", cert("member", 1)), KeyFile: write("key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))}
	require.Equal(t, Expiry{Certificate: year(1)}, policy(t, s).Expiry())

	s.ClientCertFile, s.ClientKeyFile = write("client", cert("member", 2)), s.KeyFile
	s.TrustedCAFile = write("ca", cert("b", 8), cert("a", 3))
	p := policy(t, s)
	require.Equal(t, Expiry{Certificate: year(1), ClientCertificate: year(2), CA: year(3)}, p.Expiry())

	write("cert", cert("member", 5), cert("intermediate", 4))
	write("ca", cert("b", 8), cert("a", 9), cert("a", 3))
	renewed := Expiry{Certificate: year(4), ClientCertificate: year(2), CA: year(8)}
	require.Equal(t, renewed, p.Expiry())
	write("cert", []byte("half a file"))
	require.Equal(t, renewed, p.Expiry())
}
