//go:build integration

package server_test

import (
	"crypto/tls"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Thousands of idle connections, and thousands that never finish their TLS handshake, keep nobody out.
func TestIdleConnectionsCostLittle(t *testing.T) {
	s, plain, secure := openBoth(t)
	before := inUse()
	var puts atomic.Int64
	stop := make(chan struct{})
	putting := make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				putting <- nil
				return
			default:
			}
			if _, err := s.Client().Put(t.Context(), "k", []byte("v")); err != nil {
				putting <- err
				return
			}
			puts.Add(1)
		}
	}()
	const idle = 2_000
	disperse := gather(t,
		fmt.Sprintf("%s %s %d", crowdGreeted, plain, idle),
		fmt.Sprintf("%s %s 1500", crowdConnected, secure), fmt.Sprintf("%s %s 1500", crowdHalfHello, secure))
	defer disperse()
	ctx := testContext(t) // from now on: on a busy machine it takes long to gather so many
	at := puts.Load()
	for _, endpoint := range []string{"http://" + plain, "https://" + secure} {
		var conf *tls.Config
		if strings.HasPrefix(endpoint, "https") {
			conf = &tls.Config{InsecureSkipVerify: true}
		}
		began := time.Now()
		c, err := client.New(client.Config{Endpoints: []string{endpoint}, TLS: conf})
		require.NoError(t, err)
		_, err = c.Put(ctx, "new", []byte("client"))
		require.NoError(t, err)
		t.Logf("a new client at %s was served after %s", endpoint, time.Since(began))
		require.NoError(t, c.Close())
	}
	close(stop)
	require.NoError(t, <-putting)
	require.Greater(t, puts.Load(), at, "puts went on")
	grown := inUse() - before
	t.Logf("%d puts meanwhile; memory in use grew by %d kB", puts.Load(), grown>>10)
	require.Less(t, grown/idle, int64(100<<10))
}
