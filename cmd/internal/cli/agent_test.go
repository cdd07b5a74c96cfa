//go:build integration

package cli

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// startAgent returns the address that the command prints.
func startAgent(s *shell, flags ...string) (url string, stop func() int) {
	lines, stop := s.begin(append([]string{"agent", "--drain=0"}, flags...)...)
	require.True(s.t, lines.Scan())
	url, ok := strings.CutPrefix(lines.Text(), "Agent: ")
	require.True(s.t, ok, lines.Text())
	return url, stop
}

func enqueueAtAgent(t *testing.T, url, token string) int {
	transport := &http.Transport{DisableKeepAlives: true}
	if path, ok := strings.CutPrefix(url, "unix://"); ok {
		url, transport.DialContext = "http://agent", func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/enqueue/mail", strings.NewReader("from the agent"))
	require.NoError(t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := transport.RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	return res.StatusCode
}

func TestAgentToken(t *testing.T) {
	s := newShell(t)
	t.Setenv("LATCHKEY_AGENT_TOKEN", "variable\r")
	url, stop := startAgent(s, "--listen=127.0.0.1:0", "--namespace=app/")
	require.Equal(t, http.StatusUnauthorized, enqueueAtAgent(t, url, "other"))
	require.Equal(t, http.StatusCreated, enqueueAtAgent(t, url, "variable"))
	require.Zero(t, stop())
	require.Contains(t, s.must("", "get", "app/q/mail/i/", "--prefix"), "from the agent")

	file := filepath.Join(t.TempDir(), "token")
	for _, text := range []string{"ab", "\ufeffab\r\n", "\n ab \n\n", "\xff\xfea\x00b\x00\r\x00\n\x00"} {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		url, stop := startAgent(s, "--listen=127.0.0.1:0", "--token-file="+file)
		require.Equal(t, http.StatusCreated, enqueueAtAgent(t, url, "ab"), "%q", text)
		require.Zero(t, stop())
	}
	for text, want := range map[string]string{"\r\n": "has 0 lines", "a\nb": "has 2 lines", "a b": "no spaces", "a\x00": file + ": line 1: not valid text"} {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		code, _, errOut := s.run("", "agent", "--listen=127.0.0.1:0", "--token-file="+file)
		require.Equal(t, 2, code)
		require.Contains(t, errOut, want)
	}
}

func TestAgentAddresses(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	for address, want := range map[string]string{"2391": "HOST:PORT", "": "HOST:PORT", "unix://": "path", ":0": "needs --token-file", "0.0.0.0:0": "needs --token-file"} {
		code, _, errOut := s.run("", "agent", "--listen="+address)
		require.Equal(t, 2, code)
		require.Contains(t, errOut, want)
	}

	// The socket of a killed agent is replaced; that of a running one, and another file, are not.
	path := filepath.Join(t.TempDir(), "s")
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	require.NoError(t, err)
	stale.SetUnlinkOnClose(false)
	require.NoError(t, stale.Close())
	awaitRefusal(t, "unix", path)
	url, stop := startAgent(s, "--listen=unix://"+path)
	code, _, _ := s.run("", "agent", "--listen=unix://"+path)
	require.Equal(t, 1, code)
	require.Equal(t, http.StatusCreated, enqueueAtAgent(t, url, ""))
	require.Zero(t, stop())
	require.NoFileExists(t, path)

	require.NoError(t, os.WriteFile(path, nil, 0o600))
	code, _, _ = s.run("", "agent", "--listen=unix://"+path)
	require.Equal(t, 1, code)
	require.FileExists(t, path)
}
