package client

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// surround puts text before and after the content of a file.
func surround(t *testing.T, before, name, after string) {
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, []byte(before+string(content)+after), 0o600))
}

func TestTLSFilesWarnOnceAboutDamagedBlocks(t *testing.T) {
	var recorder logtest.Recorder
	previous, output, flags := slog.Default(), log.Writer(), log.Flags()
	slog.SetDefault(recorder.Logger(slog.LevelWarn))
	t.Cleanup(func() {
		slog.SetDefault(previous)
		log.SetOutput(output)
		log.SetFlags(flags)
	})
	a := certtest.New(t)
	pair := a.Issue("ann")
	files := TLSFiles{CA: a.File(), Cert: pair.Cert, Key: pair.Key}
	for _, name := range []string{files.CA, files.Cert, files.Key} {
		surround(t, "\ufeff", name, "-----BEGIN CERTIFICATE-----\n")
	}
	var conf *tls.Config
	for range 2 {
		var err error
		conf, err = files.Load()
		require.NoError(t, err)
	}
	_, err := pair.Certificate.Leaf.Verify(x509.VerifyOptions{Roots: conf.RootCAs})
	require.NoError(t, err)

	surround(t, "# renewed\n", files.Key, "")
	for range 2 {
		presented, err := conf.GetClientCertificate(&tls.CertificateRequestInfo{})
		require.NoError(t, err)
		require.Equal(t, pair.Certificate.Certificate, presented.Certificate)
	}
	for name, want := range map[string]int{files.CA: 1, files.Cert: 1, files.Key: 2} {
		require.Equal(t, want, strings.Count(recorder.String(), name), name)
	}
}

func TestTLSFilesNameTheDamageOfAnUnusableCAFile(t *testing.T) {
	ca := certtest.New(t).File()
	surround(t, "# ", ca, "")
	_, err := TLSFiles{CA: ca}.Load()
	require.ErrorContains(t, err, ca+" contains no PEM certificate (the CERTIFICATE block at line 1: its BEGIN marker is commented out")
}
