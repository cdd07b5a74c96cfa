package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/agent"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/headroom"
	"github.com/latchkey-go/latchkey/internal/httpguard"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/quiet"
	"github.com/latchkey-go/latchkey/internal/unread"
)

const (
	agentTokenVariable = "LATCHKEY_AGENT_TOKEN"
	agentTokenBytesMax = 4096
)

type agentFlags struct {
	listen, tokenFile string
	ttl, drain        time.Duration
	conf              agent.Config
	certFile, keyFile string
}

func newAgentCommand(a *app) *cobra.Command {
	var flags agentFlags
	c := &cobra.Command{
		Use:   "agent",
		Short: "serve queues, topics, locks and other recipes over HTTP, for any language",
		Long: `Serve queues, batches, topics, locks, rate limits, elections and barriers over HTTP until interrupted.
GET /v1/openapi.json describes the routes.

A lock, a leadership, a job or a message is held until its caller sends the receipt. If the caller's connection ends
first, the next holder waits for the receipt, for at most --ttl or the request's own ttl; a request with release=close
ends its hold at once. The Python and Node clients send their calls over WebSockets, which a proxy must forward.

Only this machine can connect unless --listen says otherwise. Any other address needs a token, which every caller then
sends as "Authorization: Bearer TOKEN". All callers act as the agent's --user.

With --listen-cert and --listen-key the agent serves HTTPS instead of plain HTTP, and reads both files again when they
change. --cacert, --cert and --key are for its own connection to the cluster.

After a signal the agent hands out nothing new, except locks that its holders may need to finish. It exits when it holds
nothing and has had nothing to enqueue or publish for two seconds, or after --drain. A caller that still holds something
then is told to stop, and the agent waits for it: at most for the time that it has promised, and a fifth of --ttl (up to
5s) more. GET /healthz and /readyz need no token.`,
		Example: `  latchkey agent
  curl -d '{"to":"ada@example.org"}' 127.0.0.1:2391/v1/enqueue/mail
  latchkey agent --listen=unix:///run/latchkey/agent.sock
  latchkey agent --listen=:2391 --token-file=/etc/latchkey/agent-token --listen-cert=agent.pem --listen-key=agent.key`,
		Args: cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if flags.conf.Token, err = a.agentToken(flags.tokenFile); err != nil {
				return err
			}
			log := slog.New(slog.NewTextHandler(a.ErrOut, nil))
			a.FileLog = log
			serverTLS, err := agentTLS(flags, c.Flags(), log)
			if err != nil {
				return err
			}
			return a.WithClientAs(client.Config{Logger: log, SessionTTL: flags.ttl}, func(cluster *client.Client) error {
				return a.serveAgent(c.Context(), cluster, flags, serverTLS)
			})
		},
	}
	f := c.Flags()
	f.StringVar(&flags.listen, "listen", "127.0.0.1:2391", "where to serve, `HOST:PORT` or unix://PATH")
	f.StringVar(&flags.certFile, "listen-cert", "", "serve HTTPS with the certificate chain in this PEM `FILE`")
	f.StringVar(&flags.keyFile, "listen-key", "", "key `FILE` of --listen-cert")
	f.StringVar(&flags.tokenFile, "token-file", "", "require the token in this `FILE` of every caller (or "+agentTokenVariable+")")
	cmdutil.TTLVar(f, &flags.ttl, 10*time.Second, "how long others wait for its locks and jobs after this agent was cut off, unless a caller sets its own ttl")
	f.DurationVar(&flags.drain, "drain", 20*time.Second, "how long callers may keep their jobs and locks, enqueue and publish after a signal")
	f.IntVar(&flags.conf.MaxRequests, "max-requests", agent.DefaultMaxRequests, "how many HTTP requests may hold or wait for a hold at once; as many may subscribe, enqueue or publish, wait for results, or list and manage")
	return a.AddGlobals(c)
}

// agentToken returns the token of a file, or else of the environment, or "".
func (a *app) agentToken(file string) (string, error) {
	source, token := agentTokenVariable, cmdutil.CleanValue(a.Getenv(agentTokenVariable))
	if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return "", cmdutil.UsageErrorf("--token-file: %w", err)
		}
		defer f.Close()
		source = "--token-file " + file
		var lines []string
		for line, err := range cmdutil.ReadLines(source, f, agentTokenBytesMax) {
			if err != nil {
				return "", cmdutil.UsageError{Err: err}
			}
			if !line.Blank() {
				lines = append(lines, strings.TrimSpace(string(line.Text)))
			}
		}
		if len(lines) != 1 {
			return "", cmdutil.UsageErrorf("%s has %d lines; it must have one, with the token", source, len(lines))
		}
		token = lines[0]
	}
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", cmdutil.UsageErrorf("%s: a token has only printable ASCII characters, and no spaces", source)
	}
	return token, nil
}

// serveAgent serves until ctx ends, and drains. serverTLS is nil for plain HTTP.
func (a *app) serveAgent(ctx context.Context, c *client.Client, flags agentFlags, serverTLS *tls.Config) error {
	socket, url, err := listenAgent(ctx, flags.listen, flags.conf.Token != "")
	if err != nil {
		return err
	}
	if serverTLS != nil {
		socket = tlsListener{Listener: socket, conf: serverTLS}
		url = "https://" + socket.Addr().String()
	}
	stopAdjusting := headroom.Agent.Adjust(a.Getenv)
	defer stopAdjusting()
	handler := agent.New(c, flags.conf)
	requests := &quiet.Tracker{Handler: handler}
	limitedLog := client.Local[loglimit.Table](c).Limit(c.Logger())
	web := &http.Server{
		Handler: requests, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		MaxHeaderBytes: 128 << 10, // a caller may repeat the path in a header
		ErrorLog:       httpguard.ErrorLog(limitedLog, slog.LevelWarn), ConnContext: unread.ConnContext,
	}
	failed := make(chan error, 1)
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() { failed <- web.Serve(socket) })
	fmt.Fprintf(a.Out, "Agent: %s\n", url)
	if err := a.Reach(ctx, c); err != nil && ctx.Err() == nil {
		c.Logger().Warn("the cluster is unreachable; requests get 503 until it responds", "error", a.Explain(err))
	}
	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	draining, cancel := context.WithTimeout(context.WithoutCancel(ctx), flags.drain)
	defer cancel()
	handler.Shutdown(draining)
	if err == nil {
		requests.AwaitQuiet(draining)
	}
	// What remains are enqueues and publishes, which end within the client's timeout.
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.RequestTimeout())
	defer cancel()
	if web.Shutdown(closing) != nil {
		_ = web.Close()
	}
	requests.AwaitStreams(closing)
	return err
}

// listenAgent returns the socket and its URL.
func listenAgent(ctx context.Context, address string, hasToken bool) (net.Listener, string, error) {
	var conf net.ListenConfig
	network, scheme := "tcp", "http://"
	address = strings.TrimSpace(address)
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		network, scheme, address = "unix", "unix://", strings.TrimPrefix(path, "//")
		removeStaleSocket(address)
	} else if tcp, ok := resolveListen(address); !ok {
		return nil, "", cmdutil.UsageErrorf("--listen %q must be HOST:PORT or unix://PATH", address)
	} else if tcp.public() && !hasToken {
		return nil, "", cmdutil.UsageErrorf("--listen %q is open to other machines, so it needs --token-file or %s", address, agentTokenVariable)
	} else {
		address, conf.Control = tcp.String(), limitUnacknowledged
		conf.SetMultipathTCP(false) // which does not support that option
	}
	if address == "" {
		return nil, "", cmdutil.UsageErrorf("--listen unix:// needs the path of a socket")
	}
	socket, err := conf.Listen(ctx, network, address)
	if err != nil {
		return nil, "", fmt.Errorf("%w: --listen chooses another address", err)
	}
	return socket, scheme + socket.Addr().String(), nil
}

// removeStaleSocket removes a socket that a killed agent has left.
func removeStaleSocket(path string) {
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
		return
	}
	conn, err := net.Dial("unix", path)
	if err == nil {
		_ = conn.Close()
	} else if errors.Is(err, syscall.ECONNREFUSED) {
		_ = os.Remove(path) // Listen reports a failure
	}
}
