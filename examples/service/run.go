package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/observe/tracing"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// drainTimeout is how long running requests, jobs and messages get after SIGTERM. Kubernetes allows 30 s in all.
const drainTimeout = 20 * time.Second

// run serves until ctx ends or a part fails permanently. It then drains all parts, and closes the client last, because
// that revokes the session that they work under. Outages of the cluster end nothing, except during the start.
func run(ctx context.Context, conf config, traces trace.TracerProvider) (err error) {
	defer func() { _, _ = conf.api.Close(), conf.admin.Close() }() // serve has closed them, unless the start failed
	collector := metrics.New(metrics.Config{})
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector, collectors.NewGoCollector())
	cluster := conf.cluster
	cluster.Hooks = hooks.Join(collector.Hooks(), tracing.New(tracing.Config{Provider: traces}).Hooks())
	c, err := client.New(cluster)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	s, err := openShop(ctx, c, conf)
	if err != nil {
		return err
	}
	leader := election.New[string](c, "leader")

	// Operators log in to the console as themselves, with their own permissions.
	ui := console.New(c, console.Config{
		Hosts:        conf.consoleHosts,
		RequireLogin: len(conf.consoleHosts) > 0,
		Login: func(user, password string) (*client.Client, error) {
			visitor := conf.cluster
			visitor.Username, visitor.Password = user, password
			return client.New(visitor)
		},
	})
	defer ui.Close()
	admin := http.NewServeMux()
	admin.Handle("/console/", ui)
	admin.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	admin.Handle("GET /leader", leader.ReadyHandler())
	// It does not ask the cluster: a restart would not help against an outage.
	admin.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	admin.HandleFunc("GET /readyz", s.ready)

	conf.log.Info("serving", "api", conf.api.Addr().String(), "admin", conf.admin.Addr().String())
	return runAll(ctx, map[string]func(context.Context) error{
		"API":        func(ctx context.Context) error { return serve(ctx, conf.log, conf.api, traced(traces, s.handler())) },
		"admin port": func(ctx context.Context) error { return serve(ctx, conf.log, conf.admin, admin) },
		"worker": func(ctx context.Context) error {
			return s.payments.Run(ctx, s.pay, queue.WithDrainTimeout(drainTimeout))
		},
		"consumer": func(ctx context.Context) error {
			return s.paid.Group("shipping").Run(ctx, s.ship, pubsub.WithDrainTimeout(drainTimeout))
		},
		"leader": func(ctx context.Context) error { return leader.Run(ctx, conf.api.Addr().String(), s.lead) },
	})
}

// runAll runs the parts until ctx ends or one of them returns, and waits for all.
func runAll(ctx context.Context, parts map[string]func(context.Context) error) (failures error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	results := make(chan error)
	for name, part := range parts {
		go func() {
			if err := part(ctx); err != nil && !errors.Is(err, context.Canceled) {
				results <- fmt.Errorf("%s: %w", name, err)
				return
			}
			results <- nil
		}()
	}
	for range parts {
		failures = errors.Join(failures, <-results)
		stop()
	}
	return failures
}

// serve serves until ctx ends, and then lets running requests finish.
func serve(ctx context.Context, log *slog.Logger, l net.Listener, h http.Handler) error {
	server := &http.Server{
		Handler: h, ReadTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelError), // a handler's panic, with its stack
	}
	defer func() { _ = server.Close() }() // cuts off requests that outlast the drain
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	draining, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	err := server.Shutdown(draining)
	if failed := <-ended; !errors.Is(failed, http.ErrServerClosed) {
		return errors.Join(failed, err)
	}
	return err
}
