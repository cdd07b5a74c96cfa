package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/headroom"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/server"
)

// stopTimeout bounds a graceful stop: handing over leadership takes an
// election at most, and calls that wait longer have clients that retry.
const stopTimeout = 15 * time.Second

func newServerCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:                "server [FLAGS]",
		Short:              "run a member",
		DisableFlagParsing: true, // its flags have the syntax of etcd's
		RunE: func(c *cobra.Command, args []string) error {
			return a.runServer(c.Context(), args)
		},
	}
	c.SetHelpFunc(func(*cobra.Command, []string) {
		// What fails to print help has nowhere to say so.
		_ = writeServerHelp(a.Out)
	})
	return c
}

// newGRPCProxyCommand tells users of etcd's caching proxy what to use.
func newGRPCProxyCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "grpc-proxy",
		Short:              "etcd's caching proxy, which latchkey does not have",
		Example:            "  latchkey gateway start",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return cmdutil.UsageErrorf("latchkey has no grpc-proxy: clients connect to the members themselves, or through latchkey gateway start")
		},
	}
}

// runServer runs a member until a signal or a fatal error ends it.
func (a *app) runServer(ctx context.Context, args []string) error {
	o, err := cmdutil.Await(ctx, func() (Options, error) { return ParseFlags(args, a.Environ) }) // the file may be a pipe
	switch {
	case err != nil:
		return err
	case o.help:
		return writeServerHelp(a.Out)
	case o.version:
		return cmdutil.PrintVersions(a.Out)
	}
	log, closeLog, err := a.newLogger(o)
	if err != nil {
		return err
	}
	o.Config.Logger = log
	signal.Ignore(syscall.SIGPIPE) // a member outlives whoever reads its log
	for _, w := range o.warnings {
		log.Warn(w)
	}
	if o.proxy.on {
		return errors.Join(a.runProxy(ctx, log, o), closeLog())
	}
	return errors.Join(a.runMember(ctx, log, o), closeLog())
}

// runMember runs a member whose log is there.
func (a *app) runMember(ctx context.Context, log *slog.Logger, o Options) error {
	limit := containerLimit(os.DirFS("/"))
	a.limitMemory(limit)
	stopAdjusting := headroom.Member.Adjust(a.Getenv)
	defer stopAdjusting()
	warnOfMemory(log, o.Config, limit)
	stopTracing, err := o.tracing.start(ctx, log, &o.Config)
	if err != nil {
		return err
	}
	defer stopTracing()
	for {
		if err := a.startAndServe(ctx, log, o); !errors.Is(err, server.ErrStartAgain) {
			return err
		}
	}
}

// startAndServe starts the member, and returns when it has ended.
func (a *app) startAndServe(ctx context.Context, log *slog.Logger, o Options) error {
	s, err := server.Start(ctx, o.Config)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	log.LogAttrs(ctx, slog.LevelInfo, "member started", summary(o.Config, s.ID(), s.Cluster())...)
	select {
	case <-s.Ready():
		announce(ctx, log, "ready to serve client requests", slog.String("version", release.Version))
		if err := a.notify(notifyReady); err != nil {
			log.Warn("systemd does not know that the member is ready", "err", err)
		}
	case <-s.Done():
		return s.Err()
	case <-ctx.Done():
	}
	select {
	case <-s.Done():
		return s.Err()
	case <-ctx.Done():
	}
	log.Info("stopping", "cause", context.Cause(ctx))
	_ = a.notify(notifyStopping) // it asked for that itself, mostly
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := s.Stop(stopping); err != nil {
		return cmdutil.ExitCode{Code: cmdutil.ExitError, Err: fmt.Errorf("stop: %w", err)}
	}
	return nil
}

// limitMemory sets the default of GOMEMLIMIT, unless the environment sets it.
func (a *app) limitMemory(limit int64) {
	if a.Getenv("GOMEMLIMIT") == "" && limit != math.MaxInt64 {
		debug.SetMemoryLimit(int64(float64(limit) * memoryShare))
	}
}

// summary is what one wants to see of a member when it starts.
func summary(c server.Config, id uint64, cluster string) []slog.Attr {
	or := func(given, otherwise string) string {
		if given != "" {
			return given
		}
		return otherwise
	}
	urls := func(given []string, otherwise string) string { return or(strings.Join(given, ","), otherwise) }
	name := or(c.Name, "default")
	return []slog.Attr{
		slog.String("version", release.Version),
		slog.String("name", name),
		slog.String("id", strconv.FormatUint(id, 16)),
		slog.String("data-dir", or(c.DataDir, name+".latchkey")),
		slog.String("clients", urls(c.ListenClientURLs, "http://127.0.0.1:2379")),
		slog.String("peers", urls(c.ListenPeerURLs, "http://127.0.0.1:2380")),
		slog.String("cluster", cluster),
		slog.String("client-tls", tlsWord(c.ListenClientURLs, c.ClientTLS)),
		slog.String("peer-tls", tlsWord(c.ListenPeerURLs, c.PeerTLS)),
	}
}

// tlsWord says how the connections to the URLs are secured.
func tlsWord(urls []string, t server.TLS) string {
	switch {
	case !slices.ContainsFunc(urls, isSecure):
		return "off"
	case asksForCertificates(t):
		return "with client certificates"
	default:
		return "on"
	}
}
