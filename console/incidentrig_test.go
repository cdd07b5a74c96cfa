package console

import (
	"context"
	"html"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const (
	siteQuota   = 4 << 20
	siteAddress = "member.invalid:2379"
	scrapeEvery = 30 * time.Second
)

// site is a member, a console and programs in virtual time, with what their operator sees: the
// programs' log, the overview, and the metrics of all three.
type site struct {
	t       *testing.T
	member  *fixture.Member
	console *browser
	log     logtest.Recorder
	metrics *metrics.Collector // of all programs
	broken  atomic.Bool        // a dependency of the programs is down
}

// onSite runs f in a bubble.
func onSite(t *testing.T, f func(*site)) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // for goroutines that end on a timer
		s := &site{t: t, metrics: metrics.New(metrics.Config{})}
		s.member = fixture.Start(t, func(conf *server.Config) {
			conf.QuotaBytes = siteQuota
			conf.HeartbeatInterval = time.Second // slow heartbeats make an hour cheap
			conf.ElectionTimeout = 5 * time.Second
		})
		s.console = open(t, s.connect(client.Config{Logger: slog.New(slog.DiscardHandler)}), Config{})
		f(s)
	})
}

func (s *site) dial(ctx context.Context, _ string) (net.Conn, error) {
	return s.member.Dial(ctx)
}

func (s *site) connect(conf client.Config) *client.Client {
	conf.Endpoints = []string{siteAddress}
	conf.Dialer = s.dial
	c, err := client.New(conf)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// program is one process, with a client of its own.
type program struct {
	*site
	client  *client.Client
	ctx     context.Context // ends with stop
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// program starts a process that logs what the default logger would.
func (s *site) program() *program {
	logger := s.log.Logger(slog.LevelWarn)
	p := &program{site: s, client: s.connect(client.Config{Logger: logger, Hooks: s.metrics.Hooks()})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	s.t.Cleanup(p.stop)
	return p
}

// run runs a call that must last until the program stops.
func (p *program) run(call func(context.Context) error) {
	p.running.Go(func() {
		err := call(p.ctx)
		assert.Error(p.t, p.ctx.Err(), "a call ended before its program: %v", err)
	})
}

// stop is an orderly shutdown.
func (p *program) stop() {
	p.cancel()
	p.running.Wait()
	_ = p.client.Close() // it fails only while the member is down
}

// sample is the value of each series of one scrape.
type sample map[string]float64

var seriesLine = regexp.MustCompile(`(?m)^(latchkey_\S+) (\S+)$`)

// scrape reads the metrics of the console, the programs and the member. Like Prometheus, it adds "up" for the member.
func (s *site) scrape() sample {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.metrics)
	programs := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(programs, httptest.NewRequest(http.MethodGet, "/", nil))
	text := programs.Body.String() + s.console.send(http.MethodGet, "metrics", "").Body.String()

	values := sample{"up": 0}
	if member, err := s.scrapeMember(); err == nil {
		values["up"] = 1
		text += "\n" + member
	}
	for _, m := range seriesLine.FindAllStringSubmatch(text, -1) {
		value, err := strconv.ParseFloat(m[2], 64)
		require.NoError(s.t, err)
		values[m[1]] = value
	}
	return values
}

func (s *site) scrapeMember() (string, error) {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return s.dial(ctx, address) }
	scraper := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}}
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+siteAddress+"/metrics", nil)
	require.NoError(s.t, err)
	res, err := scraper.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return string(text), err
}

var (
	findingItem = regexp.MustCompile(`(?s)<li data-level=.*?</li>`)
	runbookLink = regexp.MustCompile(`<a class="runbook" href="([^"]*)"`)
	htmlTag     = regexp.MustCompile(`<[^>]*>`)
)

// findings returns each line of the overview, followed by the address of its runbook entry. It is empty only if the overview is healthy.
func (s *site) findings() []string {
	page := s.console.send(http.MethodGet, "", "").Body.String()
	var lines []string
	for _, item := range findingItem.FindAllString(page, -1) {
		text := strings.Fields(html.UnescapeString(htmlTag.ReplaceAllString(item, "")))
		lines = append(lines, strings.Join(text, " ")+" "+runbookLink.FindStringSubmatch(item)[1])
	}
	if len(lines) == 0 {
		require.Contains(s.t, page, allIsWell)
	}
	return lines
}

func (s *site) elapse(d time.Duration) { s.member.Elapse(d) }

// watch lets time pass while the overview is open.
func (s *site) watch(d time.Duration) {
	for range d / scrapeEvery {
		s.elapse(scrapeEvery)
		s.findings()
	}
}
