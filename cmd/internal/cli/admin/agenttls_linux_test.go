package admin

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/unread"
)

// connectTLS returns the agent's end of a connection whose caller does not read after the handshake.
func connectTLS(t *testing.T) *tls.Conn {
	authority := certtest.New(t)
	socket, _, err := listenAgent(t.Context(), "127.0.0.1:0", false)
	require.NoError(t, err)
	defer socket.Close()
	caller, err := net.Dial("tcp", socket.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = caller.Close() })

	conf := &tls.Config{Certificates: []tls.Certificate{authority.Issue("agent").Certificate}}
	accepted, err := tlsListener{Listener: socket, conf: conf}.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _ = accepted.Close() })
	conn := accepted.(*tls.Conn)
	done := make(chan error, 1)
	go func() { done <- conn.Handshake() }()
	require.NoError(t, tls.Client(caller, &tls.Config{RootCAs: authority.Pool(), ServerName: "localhost"}).Handshake())
	require.NoError(t, <-done)
	return conn
}

func TestAgentSeesUnreadLinesUnderTLS(t *testing.T) {
	conn := connectTLS(t)
	ctx := context.WithValue(unread.ConnContext(t.Context(), conn), http.LocalAddrContextKey, conn.LocalAddr())
	r := (&http.Request{RemoteAddr: conn.RemoteAddr().String()}).WithContext(ctx)
	backlog, known := unread.Backlog(r)
	require.True(t, known)
	require.Zero(t, backlog)

	sent, err := conn.Write([]byte("line\n"))
	require.NoError(t, err)
	deadline := time.Now().Add(time.Minute)
	for backlog < sent && time.Now().Before(deadline) {
		backlog, _ = unread.Backlog(r)
	}
	require.GreaterOrEqual(t, backlog, sent)
}

// With full buffers, close_notify would delay the end of the hold by 5 s.
func TestAgentSendsNoCloseNotifyAfterAFailedWrite(t *testing.T) {
	conn := connectTLS(t)
	require.NoError(t, conn.SetWriteDeadline(time.Unix(1, 0)))
	_, err := conn.Write([]byte("line\n"))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.ErrorIs(t, conn.Close(), os.ErrDeadlineExceeded)
}
