package compatibility_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// nginxConfig runs a server block in one process, which writes only to its own directory.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path temp;
  proxy_temp_path temp;
  fastcgi_temp_path temp;
  uwsgi_temp_path temp;
  scgi_temp_path temp;
  %s
}
`

// nginxTTL leaves a busy machine time, and ends well before nginx's own timeouts would end the calls to a hung member.
const nginxTTL = 30 * time.Second

// nginxExample returns the manual's block of a language for grpc_pass, with the test's addresses in place of the manual's.
func nginxExample(t *testing.T, language string, addresses map[string]string) string {
	blocks := manual.Read(t, "../../docs/etcd.md").Find(t, "nginx's `grpc_pass`").Blocks(language)
	require.Len(t, blocks, 1, language)
	block := blocks[0]
	var pairs []string
	for from, to := range addresses {
		require.Contains(t, block, from)
		pairs = append(pairs, from, to)
	}
	return strings.NewReplacer(pairs...).Replace(block)
}

// runProxy starts a process that ends after the test's clients, which need it to revoke their leases.
func runProxy(t *testing.T, program string, args ...string) {
	ctx, kill := context.WithCancel(context.WithoutCancel(t.Context()))
	process := exec.CommandContext(ctx, program, args...)
	process.Env = []string{} // nginx would read NGINX as a list of sockets
	process.Stderr = t.Output()
	runUntilTheTestEnds(t, process)
	t.Cleanup(kill)
}

// startNginx runs the gateway and $NGINX, or the one in PATH, as the manual says. It returns nginx's address.
func startNginx(t *testing.T, members []string) string {
	program := testrun.Program(t, cmp.Or(os.Getenv("NGINX"), "nginx"))
	latchkey, err := harness.Build(t.Context(), harness.ToolLatchkey)
	require.NoError(t, err)
	addrs, err := harness.ReservePorts(2)
	require.NoError(t, err)
	front, back := addrs[0], addrs[1]

	command := nginxExample(t, "sh", map[string]string{"10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379": strings.Join(members, ",")})
	args := append(strings.Fields(command)[1:], "--listen-addr="+back)
	runProxy(t, latchkey, args...)

	server := nginxExample(t, "nginx", map[string]string{"listen 2379": "listen " + front, "127.0.0.1:23790": back})
	dir := t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, server), 0o600))
	runProxy(t, program, "-e", "stderr", "-p", dir, "-c", config)
	return front
}

// nginxClient returns a connected client that knows no way around the proxy.
func nginxClient(ctx context.Context, t *testing.T, endpoint string) *client.Client {
	c, err := client.New(client.Config{Endpoints: []string{endpoint}, DisableFallback: true, SessionTTL: nginxTTL})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	_, err = c.Get(ctx, "ready")
	require.NoError(t, err)
	return c
}

// proxiedHolder holds a lock, whose key it thereby watches.
type proxiedHolder struct {
	session *client.Session
	held    *lock.Held
}

func holdBehindNginx(ctx context.Context, t *testing.T, endpoint, name string) proxiedHolder {
	c := nginxClient(ctx, t, endpoint)
	session, err := c.Session(ctx)
	require.NoError(t, err)
	held, err := lock.New(c, name).Acquire(ctx)
	require.NoError(t, err)
	return proxiedHolder{session, held}
}

// awaitRenewal returns when the lock lasts longer than any renewal that was sent before since allows.
func (h proxiedHolder) awaitRenewal(ctx context.Context, t *testing.T, since time.Time) {
	for time.Since(since)+h.session.Remaining() <= nginxTTL && h.held.Context().Err() == nil {
		require.True(t, backoff.Sleep(ctx, 100*time.Millisecond), "no renewal") // there is no event for it
	}
	require.NoError(t, context.Cause(h.held.Context()), h.held.Name())
}

// awaitRemoval deletes the lock's key with another client, and returns when the holder's watch has shown that.
func (h proxiedHolder) awaitRemoval(ctx context.Context, t *testing.T, other *client.Client) {
	_, err := other.Delete(ctx, h.held.Key())
	for errors.Is(err, client.ErrUncertain) && ctx.Err() == nil { // a slow health check closes the connection
		_, err = other.Delete(ctx, h.held.Key())
	}
	require.NoError(t, err)
	select {
	case <-h.held.Context().Done():
	case <-ctx.Done():
		require.Fail(t, "the watch has not left the hung member", h.held.Name())
	}
	require.NoError(t, h.session.Err())
	_ = h.held.Release(ctx) // it reports the loss
}

// TestLocksSurviveAHungMemberBehindNginx also checks that watches resume, that a new client can connect, and that no write
// is repeated when the gateway closes nginx's connections.
func TestLocksSurviveAHungMemberBehindNginx(t *testing.T) {
	t.Parallel()
	for role, afterLeader := range map[string]int{"leader": 0, "follower": 1} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			ctx := interoptest.Context(t)
			cluster := interoptest.Start(t, *interoptest.Subject, 3)
			endpoint := startNginx(t, cluster.Endpoints())
			holders := make([]proxiedHolder, 12)
			for i := range holders {
				holders[i] = holdBehindNginx(ctx, t, endpoint, fmt.Sprint("lock", i))
			}
			sum := counter.NewInt64(nginxClient(ctx, t, endpoint), "sum")
			leader, err := cluster.Leader(ctx)
			require.NoError(t, err)

			var adder sync.WaitGroup
			defer adder.Wait()
			recovery, cancel := context.WithTimeout(ctx, nginxTTL+nginxTTL/2)
			defer cancel()
			more := func() bool { return backoff.Sleep(recovery, 20*time.Millisecond) }
			adder.Go(func() { addAndCheck(ctx, t, sum, more) })

			hung := cluster.Members[(leader+afterLeader)%len(cluster.Members)]
			require.NoError(t, hung.Pause())
			defer func() { require.NoError(t, hung.Resume()) }()
			pausedAt := time.Now()
			for _, h := range holders {
				h.awaitRenewal(recovery, t, pausedAt)
			}
			newcomer := nginxClient(recovery, t, endpoint)
			for _, h := range holders {
				h.awaitRemoval(recovery, t, newcomer)
			}
		})
	}
}
