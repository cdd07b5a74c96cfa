//go:build integration

package cli

import (
	"bufio"
	"context"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// serve runs a command that serves until the test ends, and returns when it is ready.
func serve(t *testing.T, env []string, args ...string) {
	t.Helper()
	r, w := io.Pipe()
	ctx, cancel := context.WithCancel(context.Background())
	code, drained := make(chan int, 1), make(chan struct{})
	go func() {
		code <- run(ctx, &cmdutil.App{In: strings.NewReader(""), Out: w, ErrOut: w, Environ: env}, args)
		_ = w.Close()
	}()
	lines, ready, log := bufio.NewScanner(r), false, ""
	for !ready && lines.Scan() {
		ready, log = strings.Contains(lines.Text(), "ready to serve client requests"), log+lines.Text()+"\n"
	}
	go func() {
		defer close(drained)
		_, _ = io.Copy(io.Discard, r)
	}()
	t.Cleanup(func() {
		cancel()
		<-drained
		require.Equal(t, cmdutil.ExitOK, <-code)
	})
	require.True(t, ready, log)
}

func TestGatewayAndProxyOutliveAMember(t *testing.T) {
	c := servertest.Three(t)
	gateway, proxy := &shell{t, ports.Addr(t)}, ports.Addr(t)
	dataDir := filepath.Join(t.TempDir(), "unused")
	serve(t, nil, "gateway", "start", "--listen-addr="+gateway.endpoints, "--endpoints="+strings.Join(c.Endpoints(), ","))
	serve(t, []string{"ETCD_PROXY=on"}, "server", "--listen-client-urls=http://"+proxy, "--data-dir="+dataDir,
		"--initial-cluster=m0="+c.Config(0).ListenPeerURLs[0])
	gateway.must("", "put", "k", "v")
	c.Kill(0)
	for range 3 {
		require.Equal(t, "k\nv\n", gateway.must("", "get", "k"))
		require.Equal(t, "k\nv\n", (&shell{t, proxy}).must("", "get", "k"))
	}
	require.NoDirExists(t, dataDir)
}

func TestStatusAndHealthTellClonesFromAliases(t *testing.T) {
	peer := ports.Addr(t)
	clone := func() string {
		address := ports.Addr(t)
		serve(t, nil, "server", "--data-dir="+t.TempDir(), "--listen-client-urls=http://"+address,
			"--listen-peer-urls=http://127.0.0.1:0", "--initial-advertise-peer-urls=http://"+peer)
		return address
	}
	a, b := clone(), clone()
	for _, command := range []string{"status", "health"} {
		(&shell{t, a + "," + strings.Replace(a, "127.0.0.1", "localhost", 1)}).must("", command)
		code, _, errOut := (&shell{t, a + "," + b}).run("", command)
		require.Equal(t, cmdutil.ExitError, code, command)
		require.Contains(t, errOut, "different clusters whose members share the id")
	}
}
