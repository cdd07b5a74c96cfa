package admin

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"

	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/secure"
)

// agentTLS returns the configuration for the agent's callers, which follows changes of its files, or nil for plain HTTP.
func agentTLS(flags agentFlags, given *pflag.FlagSet, log *slog.Logger) (*tls.Config, error) {
	switch {
	case !given.Changed("listen-cert") && !given.Changed("listen-key"):
		return nil, nil
	case flags.certFile == "" && flags.keyFile == "": // a script's unset variables must not turn TLS off
		return nil, cmdutil.UsageErrorf("--listen-cert and --listen-key are empty: name their files, or omit both for plain HTTP")
	case strings.HasPrefix(strings.TrimSpace(flags.listen), "unix:"):
		return nil, cmdutil.UsageErrorf("--listen-cert and --listen-key need --listen=HOST:PORT: a Unix socket is served without TLS")
	}
	policy, err := secure.New(secure.Settings{
		Names:    map[string]string{"cert-file": "--listen-cert", "key-file": "--listen-key"},
		CertFile: flags.certFile,
		KeyFile:  flags.keyFile,
		// The agent judges a holder by its connection, which HTTP/2 would share between holders.
		Protocols: []string{"http/1.1", "http/1.0"},
		Logger:    log,
	})
	if err != nil {
		return nil, cmdutil.UsageErrorf("%w", err)
	}
	return policy.Server(), nil
}

// tlsListener is tls.NewListener over a failFastConn and a lingeringConn.
type tlsListener struct {
	net.Listener
	conf *tls.Config
}

func (l tlsListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return tls.Server(&failFastConn{Conn: lingeringConn{conn.(*net.TCPConn)}}, l.conf), nil
}

// failFastConn refuses writes after one has failed. net/http closes a connection inside the failed write, and tls.Conn.Close
// would wait 5 s to send close_notify to a caller that does not read. That caller would keep its hold meanwhile.
type failFastConn struct {
	net.Conn
	failed error // tls.Conn serializes writes
}

func (c *failFastConn) Write(p []byte) (int, error) {
	if c.failed != nil {
		return 0, c.failed
	}
	n, err := c.Conn.Write(p)
	c.failed = err
	return n, err
}

// lingeringConn lets a caller that uses http:// by mistake read the 400 of net/http. Closing with an unread request would reset
// the connection, and the caller would take the outcome for uncertain.
type lingeringConn struct{ *net.TCPConn }

func (c lingeringConn) Write(p []byte) (int, error) {
	n, err := c.TCPConn.Write(p)
	if bytes.HasPrefix(p, []byte("HTTP/")) { // no TLS record begins like this
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c.TCPConn) // the deadline of the handshake limits it
	}
	return n, err
}
