package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Command lines against a member that wants a certificate, by flags and by the environment.
func TestClientFlagsForTLS(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		a := certtest.New(t)
		own, mine := a.Issue("server"), a.Issue("client")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS = server.TLS{CertFile: own.Cert, KeyFile: own.Key, TrustedCAFile: a.File()}
		}))
		secure := c.Endpoints()[0]
		bare := strings.TrimPrefix(secure, "https://")
		pair := []string{"--cert=" + mine.Cert, "--key=" + mine.Key}
		for _, each := range []struct {
			name      string
			endpoint  string
			flags     []string
			environ   []string
			code      int
			complaint string
		}{
			{"all", secure, append(pair, "--cacert="+a.File()), nil, cmdutil.ExitOK, ""},
			{"without a scheme", bare, append(pair, "--cacert="+a.File()), nil, cmdutil.ExitOK, ""},
			{"any server", secure, append(pair, "--insecure-skip-tls-verify"), nil, cmdutil.ExitOK, ""},
			{"any server, no scheme", bare, append(pair, "--insecure-skip-tls-verify", "--insecure-transport=false"), nil, cmdutil.ExitOK, ""},
			{"environment", secure, nil, []string{"ETCDCTL_CACERT=" + a.File(), "ETCDCTL_CERT=" + mine.Cert, "LATCHKEY_KEY=" + mine.Key}, cmdutil.ExitOK, ""},
			{"a flag wins", secure, []string{"--cacert=" + a.File()}, []string{"ETCDCTL_CACERT=none", "LATCHKEY_CERT=" + mine.Cert, "LATCHKEY_KEY=" + mine.Key}, cmdutil.ExitOK, ""},
			{"switches", bare, pair, []string{"ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true", "ETCDCTL_INSECURE_TRANSPORT=false"}, cmdutil.ExitOK, ""},
			{"no certificate", secure, []string{"--cacert=" + a.File(), "--timeout=2s"}, nil, cmdutil.ExitError, "certificate required"},
			{"unknown server", secure, append(pair, "--timeout=2s"), nil, cmdutil.ExitError, "unknown authority"},
			{"in the clear", bare, []string{"--timeout=2s"}, nil, cmdutil.ExitError, ""},
			{"half a pair", secure, pair[:1], nil, cmdutil.ExitUsage, "must be given together"},
			{"no such file", secure, []string{"--cacert=none"}, nil, cmdutil.ExitUsage, "no such file"},
			{"contradiction", "http://" + bare, []string{"--cacert=" + a.File()}, nil, cmdutil.ExitUsage, "scheme is http"},
		} {
			code, _, complaint := runApp(t, each.environ, append([]string{"put", "k", "v", "--endpoints=" + each.endpoint}, each.flags...)...)
			require.Equal(t, each.code, code, "%s: %s", each.name, complaint)
			require.Contains(t, complaint, each.complaint, each.name)
			require.LessOrEqual(t, strings.Count(complaint, "\n"), 1, each.name)
		}
	})
}

// The command makes a client for each endpoint, and warns once.
func TestDamagedCAFileIsReportedOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		a := certtest.New(t)
		own := a.Issue("server")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS = server.TLS{CertFile: own.Cert, KeyFile: own.Key}
		}))
		ca, err := os.ReadFile(a.File())
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(a.File(), []byte("-----BEGIN CERTIFICATE-----\n\ufeff"+string(ca)), 0o600))
		code, out, complaint := runApp(t, nil, "status", "--cluster", "--endpoints="+c.Endpoints()[0], "--cacert="+a.File())
		require.Equal(t, cmdutil.ExitOK, code, complaint)
		require.Equal(t, 1, strings.Count(complaint, a.File()+` block="the CERTIFICATE block at line 1`), complaint)
		require.NotContains(t, out, a.File())
	})
}
