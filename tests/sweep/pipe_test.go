package sweep_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/refuser"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// The sweep's interceptor switches the pipe off, so a write on a pipe is refused here.
func TestARefusedPipeRepeatsNoWrite(t *testing.T) {
	inProcess(t, func(t *testing.T, member sweep.Cluster) {
		var armed atomic.Bool
		refuse := func(request refuser.Headers) bool {
			return request[":path"] == latchkeyv1.Pipe_Carry_FullMethodName && armed.Swap(false)
		}
		cfg := member.Config()
		cfg.Dialer = func(ctx context.Context, endpoint string) (net.Conn, error) {
			conn, err := member.Config().Dialer(ctx, endpoint)
			if err != nil {
				return nil, err
			}
			return refuser.Wrap(conn, refuse), nil
		}
		c, err := client.New(cfg)
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Get(t.Context(), "k")
		require.NoError(t, err)
		synctest.Wait() // for the pipe

		armed.Store(true)
		_, err = c.Put(t.Context(), "k", nil)
		require.ErrorIs(t, err, client.ErrUncertain)
		synctest.Wait()
		kv, err := c.GetOne(t.Context(), "k")
		require.NoError(t, err)
		require.EqualValues(t, 1, kv.Version)
	})
}
