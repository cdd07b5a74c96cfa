package cmdutil

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

// appFor returns an App with the default flags, for endpoints in memory.
func appFor(endpoints string) *App {
	a := &App{Environ: []string{"LATCHKEY_ENDPOINTS=" + endpoints}, Dial: memnet.Dial}
	a.AddGlobals(new(cobra.Command))
	return a
}

// refusingEndpoint starts a gRPC server without TLS that fails every request with err.
func refusingEndpoint(t *testing.T, err error) string {
	l := memnet.Listen(t)
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return err }))
	go func() { _ = s.Serve(l) }() // it ends with Stop
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

// rawEndpoint starts a server that sends greeting on each connection, and nothing else.
func rawEndpoint(t *testing.T, greeting string) string {
	l := memnet.Listen(t)
	t.Cleanup(func() { _ = l.Close() })
	serve := func(c net.Conn) {
		defer c.Close()
		_, _ = io.WriteString(c, greeting)
		_, _ = io.Copy(io.Discard, c)
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go serve(c)
		}
	}()
	return l.Addr().String()
}

// The errors are real ones, so this also fails if grpc-go rewords them.
func TestExplainTellsWhyAnEndpointIsUnavailable(t *testing.T) {
	const (
		adviceStart  = "is a member running at"
		adviceTLS    = "check the TLS settings"
		adviceWait   = "the member may still be loading its data"
		adviceQuorum = "the change could cost the quorum"
	)
	absent := func(t *testing.T) string { return memnet.Addr(t) }
	silent := func(t *testing.T) string { return rawEndpoint(t, "") }
	http1 := func(t *testing.T) string { return rawEndpoint(t, "HTTP/1.1 400 Bad Request\r\n\r\n") }
	unhealthy := func(t *testing.T) string { return refusingEndpoint(t, rpctypes.ErrGRPCUnhealthy) }
	tests := map[string]struct {
		endpoints func(*testing.T) string
		advice    string
	}{
		"absent":             {absent, adviceStart},
		"silent":             {silent, adviceWait},
		"not gRPC":           {http1, adviceTLS},
		"without TLS":        {func(t *testing.T) string { return "https://" + http1(t) }, adviceTLS},
		"unhealthy":          {unhealthy, adviceQuorum},
		"absent and silent":  {func(t *testing.T) string { return absent(t) + "," + silent(t) }, adviceWait},
		"absent and no gRPC": {func(t *testing.T) string { return absent(t) + "," + http1(t) }, adviceTLS},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				a := appFor(tt.endpoints(t))
				c, err := a.ConnectAs(client.Config{RequestTimeout: 30 * time.Second})
				require.NoError(t, err)
				defer c.Close()
				_, read := c.Get(t.Context(), "k")
				_, write := c.Put(t.Context(), "k", nil)
				for _, err := range []error{read, write} {
					explained := a.Explain(err)
					require.Equal(t, ExitError, CodeOf(explained))
					require.ErrorContains(t, explained, err.Error()+": "+tt.advice)
				}
			})
		})
	}
}

// A member at its limit refuses one request and disconnects, so a later request finds no connection.
func TestExplainAddsNothingToAConnectionLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		endpoint := refusingEndpoint(t, status.Error(codes.ResourceExhausted, "latchkey: too many connections"))
		only, err := memnet.Dial(t.Context(), endpoint)
		require.NoError(t, err)
		a := appFor(endpoint)
		a.Dial = func(context.Context, string) (net.Conn, error) { return only, nil }
		c, err := a.ConnectAs(client.Config{RequestTimeout: time.Second})
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Get(t.Context(), "k")
		require.Error(t, err)
		require.NoError(t, only.Close())
		time.Sleep(time.Second)

		_, err = c.Get(t.Context(), "k")
		require.ErrorIs(t, err, client.ErrUnavailable)
		require.ErrorContains(t, err, "too many connections")
		require.Same(t, err, a.Explain(err))
	})
}
