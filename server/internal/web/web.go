package web

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
)

// Node is the member as this package sees it.
type Node interface {
	// HasLeader reports whether the member knows a leader now.
	HasLeader() bool
	// Learner reports whether the member has no vote.
	Learner() bool
	// Alarms names the alarms that are raised, as in "NOSPACE".
	Alarms() []string
	// Read reads the store: what this member has, or, if linearizable, what the cluster has agreed on. No user is asked
	// for.
	Read(ctx context.Context, linearizable bool) error
	// Commits returns nil if writes commit and are applied on this member.
	Commits(ctx context.Context) error
	// FoundingWait returns why the member waits for the other founders, or nil if it does not.
	FoundingWait() error
}

// Config configures the site. Node, Metrics, IsRoot, Logger, Loaded and Ready are required.
type Config struct {
	Node    Node
	Metrics *Metrics
	Logger  *slog.Logger
	// Versions are served once Ready is closed: before that the cluster's is not known.
	Versions Versions
	Ready    <-chan struct{}
	// Gateway configures the JSON gateway; nil switches it off.
	Gateway *Gateway
	// Hosts are the host names that requests without TLS may use, besides localhost and addresses; "*": all.
	// If it is empty, and always on a metrics listener, only browsers are checked.
	Hosts []string
	// Origins are those whose pages may use the gateway; "*": all. Empty: none but a page's own.
	Origins []string
	// IsRoot reports whether the token in the incoming metadata of ctx may see the series that name users and prefixes.
	IsRoot func(ctx context.Context) bool
	// Pprof serves Go's profiles under /debug/pprof.
	Pprof bool
	// Handlers are further routes, by http.ServeMux pattern. They are served once Loaded is closed.
	Handlers map[string]http.Handler
	Loaded   <-chan struct{}
}

// New returns the site, which a client port serves, and its part for a metrics listener: metrics and health.
func New(cfg Config) (site, monitoring http.Handler, _ error) {
	full, small := http.NewServeMux(), http.NewServeMux()
	full.Handle("/metrics", cfg.Metrics.clientHandler(cfg.IsRoot))
	small.Handle("/metrics", cfg.Metrics.completeHandler())
	handleHealth(full, cfg)
	handleHealth(small, cfg)
	full.HandleFunc("/version", get(func(w http.ResponseWriter, _ *http.Request) { serveVersion(w, cfg) }))
	full.HandleFunc("/debug/vars", get(serveVars))
	if cfg.Pprof {
		handleProfiles(full)
	}
	var users func() bool
	if cfg.Gateway != nil {
		g, err := newGateway(*cfg.Gateway)
		if err != nil {
			return nil, nil, err
		}
		full.Handle(gatewayPrefix, g)
		users = cfg.Gateway.NeedsUsers
	}
	for pattern, h := range cfg.Handlers {
		if err := handle(full, pattern, h, cfg.Loaded); err != nil {
			return nil, nil, err
		}
	}
	a, err := newAccess(cfg, users, full)
	if err != nil {
		return nil, nil, err
	}
	site = hostCheck{listed: cfg.Hosts, origins: cfg.Origins, allClients: len(cfg.Hosts) > 0, next: a}
	monitoring = hostCheck{listed: cfg.Hosts, origins: cfg.Origins, next: small}
	return site, monitoring, nil
}

// handle is mux.Handle with an error in place of its panic, and with 503 until loaded is closed.
func handle(mux *http.ServeMux, pattern string, h http.Handler, loaded <-chan struct{}) (err error) {
	if h == nil {
		return fmt.Errorf("HTTP handler %q is nil", pattern)
	}
	defer func() {
		if problem := recover(); problem != nil {
			err = fmt.Errorf("HTTP handler %q: %v", pattern, problem)
		}
	}()
	mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-loaded:
			h.ServeHTTP(w, r)
		default:
			http.Error(w, "the member has not loaded its data yet", http.StatusServiceUnavailable)
		}
	})
	return nil
}

// get serves GET alone, as etcd does: HEAD is refused.
func get(f http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		f(w, r)
	}
}
