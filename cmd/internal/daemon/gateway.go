package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/gateway"
	"github.com/latchkey-go/latchkey/internal/tlsfiles"
	"github.com/latchkey-go/latchkey/server"
)

const gatewayLong = `Run a stateless TCP proxy on a local port, so that programs need one address. New connections go to the members that are
ready, in turn; connections to a member that stops being ready are closed, so that their clients reconnect to another.
Bytes pass unchanged: TLS and authentication are between client and member. The flags are those of etcd's gateway.`

// gatewayOptions are the flags of `latchkey gateway start`.
type gatewayOptions struct {
	listen     string
	endpoints  []string
	srv        gateway.SRV
	retryDelay time.Duration
	files      client.TLSFiles
}

func newGatewayCommand(a *app) *cobra.Command {
	o := gatewayOptions{srv: gateway.SRV{Lookup: net.DefaultResolver.LookupSRV}}
	start := &cobra.Command{
		Use:     "start",
		Short:   "forward connections from one local address to the members that are ready",
		Long:    gatewayLong,
		Example: "  latchkey gateway start --endpoints=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379\n  latchkey gateway start --discovery-srv=example.com",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if o.srv.Domain != "" && !c.Flags().Changed("endpoints") {
				o.endpoints = nil
			}
			return a.startGateway(c.Context(), o)
		},
	}
	f := start.Flags()
	f.StringVar(&o.listen, "listen-addr", "127.0.0.1:23790", "address to listen on")
	cmdutil.ListVar(f, &o.endpoints, "endpoints", []string{cmdutil.DefaultEndpoint}, "client addresses of the members, HOST:PORT,...")
	f.StringVar(&o.srv.Domain, "discovery-srv", "", "find the members by the SRV records of this domain")
	f.StringVar(&o.srv.Service, "discovery-srv-name", "", "suffix of the SRV service names")
	f.BoolVar(&o.srv.Insecure, "insecure-discovery", false, "accept SRV records whose members have no certificate for the domain")
	f.StringVar(&o.files.CA, "trusted-ca-file", "", "CA certificates that verify the members found by --discovery-srv")
	f.StringVar(&o.files.Cert, "cert-file", "", "client certificate for health probes, if the members demand one")
	f.StringVar(&o.files.Key, "key-file", "", "its key")
	f.DurationVar(&o.retryDelay, "retry-delay", time.Minute, "longest time until a failed member is probed again; above 1s it has no effect")
	c := &cobra.Command{
		Use:     "gateway",
		Short:   "a TCP proxy in front of the members",
		Example: start.Example,
		RunE:    cmdutil.RunGroup,
	}
	c.AddCommand(start)
	return c
}

func (a *app) startGateway(ctx context.Context, o gatewayOptions) error {
	cfg := gateway.Config{
		Endpoints: o.endpoints, ProbeInterval: min(o.retryDelay, gateway.DefaultProbeInterval),
		Logger: slog.New(slog.NewTextHandler(a.ErrOut, nil)),
	}
	verifyAs := ""
	if o.srv.Domain != "" {
		switch _, err := o.srv.Endpoints(ctx); {
		case err == nil:
			cfg.Endpoints, cfg.Discover = nil, o.srv.Endpoints
			if !o.srv.Insecure {
				verifyAs = o.srv.Domain
			}
		case len(o.endpoints) == 0:
			return fmt.Errorf("--discovery-srv: %w", err)
		default:
			cfg.Logger.Warn("discovery has failed; using --endpoints", "err", err)
		}
	}
	var err error
	if cfg.TLS, err = probeTLS(o.files, verifyAs, cfg.Logger); err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", o.listen)
	if err != nil {
		return fmt.Errorf("--listen-addr: %w", err)
	}
	return a.runGateway(ctx, cfg, l)
}

// probeTLS returns the TLS configuration of health probes. Certificates are verified for the name verifyAs, if there is one.
func probeTLS(files client.TLSFiles, verifyAs string, log *slog.Logger) (*tls.Config, error) {
	files.InsecureSkipVerify = verifyAs == ""
	conf, err := tlsfiles.Client(files).Load(log)
	if err != nil {
		return nil, cmdutil.UsageError{Err: err}
	}
	conf.ServerName = verifyAs
	return conf, nil
}

// runProxy runs a gateway for `latchkey server --proxy=on`, on the client URLs and for the members of initial-cluster.
func (a *app) runProxy(ctx context.Context, log *slog.Logger, o Options) error {
	finder, err := server.NewMemberFinder(o.Config)
	if err != nil {
		return cmdutil.UsageErrorf("proxy: %w", err)
	}
	cfg, own := o.proxy.Config, o.Config.ClientTLS
	cfg.Discover, cfg.Logger = finder.ClientURLs, log
	files := client.TLSFiles{Cert: own.CertFile, Key: own.KeyFile}
	if own.ClientCertFile != "" {
		files = client.TLSFiles{Cert: own.ClientCertFile, Key: own.ClientKeyFile}
	}
	if cfg.TLS, err = probeTLS(files, "", log); err != nil {
		return err
	}
	listeners, err := server.ListenForClients(ctx, o.Config)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	log.Info("running as a proxy: no data is stored here, and TLS is between the clients and the members")
	return a.runGateway(ctx, cfg, listeners...)
}

// runGateway serves until ctx ends. It closes the listeners.
func (a *app) runGateway(ctx context.Context, cfg gateway.Config, listeners ...net.Listener) error {
	g, err := gateway.New(ctx, cfg, listeners...)
	if err != nil {
		for _, l := range listeners {
			_ = l.Close()
		}
		return cmdutil.UsageError{Err: err}
	}
	signal.Ignore(syscall.SIGPIPE) // the gateway outlives the reader of its log
	g.Run(ctx, func() {
		announce(ctx, cfg.Logger, "ready to serve client requests", slog.String("gateway", listeners[0].Addr().String()))
		if err := a.notify(notifyReady); err != nil {
			cfg.Logger.Warn("cannot notify systemd", "err", err)
		}
	})
	return nil
}
