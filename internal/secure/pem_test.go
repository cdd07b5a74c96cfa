package secure

import (
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func readText(t *testing.T, path string) string {
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

func writeText(t *testing.T, path, text string) {
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func servedChain(p *Policy) [][]byte { return p.server().Certificates[0].Certificate }

func TestFilesSavedOnWindows(t *testing.T) {
	saved := func(path string) string { return "\ufeff" + strings.ReplaceAll(readText(t, path), "\n", "\r\n") }
	a := certtest.New(t)
	pair := a.Issue("one")
	writeText(t, pair.Cert, saved(pair.Cert)+saved(a.File()))
	writeText(t, pair.Key, saved(pair.Key))
	require.Len(t, servedChain(policy(t, Settings{CertFile: pair.Cert, KeyFile: pair.Key})), 2)
}

func TestHalfWrittenRenewalKeepsTheOldPair(t *testing.T) {
	a := certtest.New(t)
	renewed := a.Issue("renewed")
	chain := readText(t, renewed.Cert) + readText(t, a.File())
	key := readText(t, renewed.Key)
	for cause, files := range map[string]struct{ chain, key string }{
		"no certificate": {chain[:100], key},
		"no private key": {chain, key[:100]},
		"does not match": {chain, readText(t, a.Issue("other").Key)},
		"is encrypted":   {chain, string(pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte{1}}))},
	} {
		var log logtest.Recorder
		old := a.Issue("old")
		p := policy(t, Settings{CertFile: old.Cert, KeyFile: old.Key, Logger: log.Logger(slog.LevelError)})
		writeText(t, old.Cert, files.chain)
		writeText(t, old.Key, files.key)
		for range 2 {
			require.Equal(t, old.Certificate.Certificate, servedChain(p), cause)
		}
		require.Len(t, log.Lines(cause), 1, cause)

		writeText(t, old.Cert, chain)
		writeText(t, old.Key, key)
		require.Equal(t, renewed.Certificate.Leaf.Raw, servedChain(p)[0], cause)
	}
}

const cutOffBlock = "-----BEGIN CERTIFICATE-----\nMIIB\n"

func TestCAAfterAByteOrderMarkIsTrusted(t *testing.T) {
	r := newRevoking(t)
	second := certtest.New(t)
	writeText(t, r.ca.File(), readText(t, r.ca.File())+"\ufeff"+readText(t, second.File()))
	r.requireRevoked(second.Issue("carol"), false)
	require.Zero(t, r.logged("level=WARN"))
}

func TestDamagedBlockIsLoggedOnceForEachContent(t *testing.T) {
	r := newRevoking(t)
	s := r.settings
	for _, name := range []string{s.CertFile, s.KeyFile, s.ClientCertFile, s.ClientKeyFile, s.TrustedCAFile, s.CRLFile} {
		intact := readText(t, name)
		for n := 1; n <= 2; n++ {
			writeText(t, name, fmt.Sprintf("%s# %d\n%s", intact, n, cutOffBlock))
			r.requireRevoked(r.alice, false)
			r.requireRevoked(r.bob, true)
			policy(t, s) // as for a member's other port
			require.Equal(t, n, r.logged(name+` block="the CERTIFICATE block at line`), name)
		}
	}
	require.Equal(t, 12, r.logged("level=WARN"), "a change of one file repeats no warning about another")
}

func TestInvalidCAKeepsTheOldOnes(t *testing.T) {
	r := newRevoking(t)
	writeText(t, r.ca.File(), cutOffBlock+"-----END CERTIFICATE-----\n"+readText(t, certtest.New(t).File()))
	r.requireRevoked(r.alice, false)
	require.Equal(t, 1, r.logged("the CERTIFICATE block at line 1: it cannot be parsed"))
}

func TestFileWithAppendedUTF16IsRefused(t *testing.T) {
	r := newRevoking(t)
	s := r.settings
	for _, name := range []string{s.CertFile, s.KeyFile, s.TrustedCAFile, s.CRLFile} {
		intact := readText(t, name)
		writeText(t, name, intact+strings.Join(strings.Split(intact, ""), "\x00"))
		r.requireRevoked(r.bob, true)
		require.Equal(t, 1, r.logged(fmt.Sprintf("%s: line %d: not valid text", name, strings.Count(intact, "\n")+1)), name)
		writeText(t, name, intact)
	}
}

func TestCommentedOutListIsLogged(t *testing.T) {
	r := newRevoking(t)
	inForce := readText(t, r.settings.CRLFile)
	disabled := "# " + strings.ReplaceAll(readText(t, r.ca.Revoke("other", false, r.alice)), "\n", "\n# ")
	writeText(t, r.settings.CRLFile, inForce+disabled)
	r.requireRevoked(r.alice, false)
	require.Equal(t, 1, r.logged("is commented out"))
	require.Zero(t, r.logged("level=ERROR"))
}
