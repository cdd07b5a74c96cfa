package web

import (
	"context"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc/metadata"
)

// Metrics are what one member tells a monitoring system. They are in a registry of their own: a process may run several
// members.
type Metrics struct {
	registry *prometheus.Registry
	tenants  *prometheus.Registry // see Collectors.Tenants
	unnamed  *prometheus.Registry // see Collectors.Unnamed
	checks   *prometheus.CounterVec
	state    *prometheus.GaugeVec
	success  prometheus.Counter
	failures prometheus.Counter
}

// Histogram counts durations, in seconds.
type Histogram interface{ Observe(seconds float64) }

// Collectors report the values of a scrape, possibly from several goroutines at once. All are required.
type Collectors struct {
	// Public reports the series that every caller gets.
	Public func(Emitter)
	// Tenants reports the series that name a user or a prefix.
	Tenants func(Emitter)
	// Unnamed reports what a caller gets in place of Tenants, if it may not see those names.
	Unnamed func(Emitter)
}

// NewMetrics returns metrics that call the collectors for each scrape.
func NewMetrics(collect Collectors) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		tenants:  prometheus.NewRegistry(),
		unnamed:  prometheus.NewRegistry(),
		checks: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_healthchecks_total", Help: "Health checks, by result.",
		}, []string{"type", "name", "status"}),
		state: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "etcd_server_healthcheck", Help: "The last result of each health check.",
		}, []string{"type", "name"}),
		success:  prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_server_health_success", Help: "Successful requests of /health."}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_server_health_failures", Help: "Failed requests of /health."}),
	}
	m.registry.MustRegister(m.checks, m.state, m.success, m.failures, scraped(collect.Public),
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	m.tenants.MustRegister(scraped(collect.Tenants))
	m.unnamed.MustRegister(scraped(collect.Unnamed))
	return m
}

// Doubling returns the bounds of count buckets from first seconds up, each twice as wide as the one before.
func Doubling(first float64, count int) []float64 {
	return prometheus.ExponentialBuckets(first, 2, count)
}

// Histograms adds a family of histograms; without bounds they have gRPC's usual ones. The values that are given to the
// function it returns are those of labels.
func (m *Metrics) Histograms(name, help string, bounds []float64, labels ...string) func(values ...string) Histogram {
	v := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: bounds}, labels)
	m.registry.MustRegister(v)
	return func(values ...string) Histogram { return v.WithLabelValues(values...) }
}

// completeHandler serves all series.
func (m *Metrics) completeHandler() http.Handler {
	return m.handler(prometheus.Gatherers{m.registry, m.tenants})
}

// clientHandler serves all series to root. Other callers, also those with an invalid token, get none that names a tenant.
func (m *Metrics) clientHandler(isRoot func(context.Context) bool) http.Handler {
	complete := m.completeHandler()
	public := m.handler(prometheus.Gatherers{m.registry, m.unnamed})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		if isRoot(metadata.NewIncomingContext(ctx, token(ctx, r))) {
			complete.ServeHTTP(w, r)
			return
		}
		public.ServeHTTP(w, r)
	})
}

func (m *Metrics) handler(series prometheus.Gatherer) http.Handler {
	return promhttp.InstrumentMetricHandler(m.registry, promhttp.HandlerFor(series, promhttp.HandlerOpts{
		MaxRequestsInFlight: scrapesMax,
	}))
}

// scrapesMax bounds the scrapes that one handler serves at once; more get 503.
const scrapesMax = 16

func (m *Metrics) countHealth(ok bool) {
	if ok {
		m.success.Inc()
		return
	}
	m.failures.Inc()
}

func (m *Metrics) countCheck(kind, name string, ok bool) {
	status, value := "success", 1.0
	if !ok {
		status, value = "error", 0
	}
	m.state.WithLabelValues(kind, name).Set(value)
	m.checks.WithLabelValues(kind, name, status).Inc()
}

// scraped collects values that are only known when somebody asks.
type scraped func(Emitter)

// Describe describes nothing: which metrics there are is known when they are collected.
func (scraped) Describe(chan<- *prometheus.Desc) {}

func (s scraped) Collect(to chan<- prometheus.Metric) { s(Emitter(to)) }

// Emitter takes the values of one scrape. Labels are names and values in turn.
type Emitter chan<- prometheus.Metric

// Gauge reports a value that may fall.
func (e Emitter) Gauge(name, help string, value float64, labels ...string) {
	e.emit(prometheus.GaugeValue, name, help, value, labels)
}

// Counter reports a value that only rises.
func (e Emitter) Counter(name, help string, value float64, labels ...string) {
	e.emit(prometheus.CounterValue, name, help, value, labels)
}

func (e Emitter) emit(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	desc := prometheus.NewDesc(name, help, names, nil)
	metric, err := prometheus.NewConstMetric(desc, kind, value, values...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(desc, err)
	}
	e <- metric
}
