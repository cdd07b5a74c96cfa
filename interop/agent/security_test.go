package agent

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

// The certificates of the manual pass OpenSSL's strict checks, which Python 3.13 turns on, and its CA can sign its list.
func TestManualCertificatesPassStrictChecks(t *testing.T) {
	dir := t.TempDir()
	run := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	page := manual.Read(t, "../../docs/security.md")
	members := page.Find(t, "TLS").Blocks("sh")
	const verify = "openssl verify -x509_strict -partial_chain "
	for _, script := range []string{
		members[0],
		members[1],
		verify + "-CAfile ca.crt -purpose sslserver member.crt",
		verify + "-CAfile ca.crt -purpose sslclient member.crt",
		strings.ReplaceAll(members[0], " ca.", " client-ca."),
		page.Find(t, "Log in with a certificate").Blocks("sh")[0],
		verify + "-CAfile client-ca.crt -purpose sslclient ann.crt",
		page.Find(t, "Revocation lists").Blocks("sh")[0],
	} {
		out, err := run(script)
		require.NoError(t, err, "%s\n%s", script, out)
	}
	out, err := run(verify + "-CAfile client-ca.crt -crl_check -CRLfile client.crl ann.crt")
	require.Error(t, err)
	require.Contains(t, out, "certificate revoked")
	require.NotContains(t, out, "key usage")
}
