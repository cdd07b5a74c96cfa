//go:build integration

package cli

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// tlsAgent is a running agent with a certificate.
type tlsAgent struct {
	*shell
	authority *certtest.Authority
	pair      certtest.Pair
	address   string
	log       logtest.Recorder
}

func startTLSAgent(t *testing.T) *tlsAgent {
	a := &tlsAgent{shell: newShell(t), authority: certtest.New(t)}
	a.pair = a.authority.Issue("agent")
	args := []string{"agent", "--drain=0", "--ttl=10m", "--listen=127.0.0.1:0", "--listen-cert=" + a.pair.Cert, "--listen-key=" + a.pair.Key}
	var out logtest.Recorder
	running, exited := context.WithCancel(t.Context())
	code := make(chan int, 1)
	go func() {
		defer exited()
		code <- run(running, a.app(strings.NewReader(""), &out, &a.log), args)
	}()
	t.Cleanup(func() { require.Zero(t, <-code, a.log.String()) })
	require.NoError(t, out.Await(running, "\n"))
	_, err := fmt.Sscanf(out.String(), "Agent: https://%s", &a.address)
	require.NoError(t, err)
	return a
}

func (a *tlsAgent) dialTCP() *net.TCPConn {
	conn, err := net.Dial("tcp", a.address)
	require.NoError(a.t, err)
	a.t.Cleanup(func() { _ = conn.Close() })
	require.NoError(a.t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn.(*net.TCPConn)
}

// dial offers HTTP/2 first, as curl does.
func (a *tlsAgent) dial() *tls.Conn {
	conn := tls.Client(a.dialTCP(), &tls.Config{RootCAs: a.authority.Pool(), ServerName: "localhost", NextProtos: []string{"h2", "http/1.1"}})
	require.NoError(a.t, conn.Handshake())
	return conn
}

func (a *tlsAgent) send(conn net.Conn, path string) {
	_, err := fmt.Fprintf(conn, "POST /v1/%s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", path)
	require.NoError(a.t, err)
}

// post returns the status of a request, and leaves its response open.
func (a *tlsAgent) post(conn net.Conn, path string) int {
	a.send(conn, path)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // it would wait for the end of a hold
	require.NoError(a.t, err)
	return res.StatusCode
}

// halfClose ends the sending side, and waits until the agent has closed the connection.
func (a *tlsAgent) halfClose(conn net.Conn) {
	require.NoError(a.t, conn.(*net.TCPConn).CloseWrite())
	_, err := io.Copy(io.Discard, conn)
	require.NoError(a.t, err)
}

func TestAgentTLSUsageErrors(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	authority := certtest.New(t)
	pair := authority.Issue("agent")
	cert := "--listen-cert=" + pair.Cert
	key := "--listen-key=" + pair.Key
	for _, c := range []struct {
		flags []string
		want  string
	}{
		{[]string{cert}, "--listen-cert is set without --listen-key"},
		{[]string{key}, "--listen-key is set without --listen-cert"},
		{[]string{"--listen-cert=", "--listen-key="}, "are empty"},
		{[]string{cert, key + ".gone"}, "--listen-key: " + pair.Key + ".gone: no such file"},
		{[]string{"--listen-cert=" + pair.Key, key}, "--listen-cert: " + pair.Key + ": it holds no certificate"},
		{[]string{cert, "--listen-key=" + authority.Issue("other").Key}, "does not match the certificate"},
		{[]string{cert, key, "--listen=unix://" + authority.Dir + "/s"}, "need --listen=HOST:PORT"},
		{[]string{cert, key, "--listen=:0"}, "needs --token-file"},
	} {
		code, out, errOut := s.run("", append([]string{"agent", "--listen=127.0.0.1:0"}, c.flags...)...)
		require.Equal(t, 2, code, c.flags)
		require.Empty(t, out)
		require.Contains(t, errOut, c.want)
	}
}

func TestAgentTLSOffersNoHTTP2(t *testing.T) {
	t.Parallel()
	a := startTLSAgent(t)
	conn := a.dial()
	require.Equal(t, "http/1.1", conn.ConnectionState().NegotiatedProtocol)
	require.Equal(t, http.StatusCreated, a.post(conn, "enqueue/mail"))
}

func TestAgentTLSRenewalKeepsHolds(t *testing.T) {
	t.Parallel()
	a := startTLSAgent(t)
	holder := a.dial()
	defer a.halfClose(holder.NetConn())
	require.Equal(t, http.StatusOK, a.post(holder, "lock/l"))
	expectServed := func(name string) {
		conn := a.dial()
		require.Equal(t, name, conn.ConnectionState().PeerCertificates[0].Subject.CommonName)
		require.Equal(t, http.StatusConflict, a.post(conn, "lock/l?wait=0"))
	}

	renewed := a.authority.Issue("renewed")
	require.NoError(t, os.Rename(renewed.Cert, a.pair.Cert))
	expectServed("agent")
	require.Len(t, a.log.Lines("keeping the old one"), 1)
	require.NoError(t, os.Rename(renewed.Key, a.pair.Key))
	expectServed("renewed")
}

// Python's ssl module cannot send close_notify while another thread reads.
func TestAgentTLSCancelsAWaitWithoutCloseNotify(t *testing.T) {
	t.Parallel()
	a := startTLSAgent(t)
	holder := a.dial()
	defer a.halfClose(holder.NetConn())
	require.Equal(t, http.StatusOK, a.post(holder, "lock/l"))
	for _, path := range []string{"lock/l", "take/empty"} {
		waiter := a.dial()
		a.send(waiter, path)
		a.halfClose(waiter.NetConn())
	}
}

func TestAgentTLSExplainsAPlainRequest(t *testing.T) {
	t.Parallel()
	conn := startTLSAgent(t).dialTCP()
	defer conn.Close()
	require.NoError(t, conn.SetWriteBuffer(64<<10)) // so that the agent has to read the body
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/v1/enqueue/mail", strings.NewReader(strings.Repeat("x", 900_000)))
	require.NoError(t, err)
	require.NoError(t, req.Write(conn))
	response, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Contains(t, string(response), "HTTPS server")
}

func TestAgentTLSLogsFewFailedHandshakes(t *testing.T) {
	t.Parallel()
	a := startTLSAgent(t)
	a.halfClose(a.dialTCP())
	require.Empty(t, a.log.Lines("handshake"), "a TCP probe")
	for range 20 {
		conn := a.dialTCP()
		require.Error(t, tls.Client(conn, &tls.Config{RootCAs: a.authority.Pool(), ServerName: "other.test"}).Handshake())
		a.halfClose(conn)
	}
	require.Len(t, a.log.Lines("handshake"), 1)
	require.Contains(t, a.log.String(), "bad certificate")
}
