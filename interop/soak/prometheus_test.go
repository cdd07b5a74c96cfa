//go:build deployment

package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// scrapeInterval is that of Debian's configuration.
const scrapeInterval = 15 * time.Second

const prometheusConfig = `global: {scrape_interval: %[1]s, evaluation_interval: %[1]s}
rule_files: [%s]
scrape_configs:
  - {job_name: latchkey, static_configs: [{targets: [%s]}]}
  - {job_name: console, static_configs: [{targets: [%s]}]}
  - {job_name: shop, static_configs: [{targets: [%s]}]}
  - {job_name: prometheus, static_configs: [{targets: [%s]}]}
`

// monitor is a running Prometheus.
type monitor struct {
	url       string
	ruleFiles []string
	targets   int
}

func startPrometheus(t *testing.T, d *deployment) monitor {
	binary := testrun.Program(t, cmp.Or(os.Getenv("PROMETHEUS"), "prometheus"))
	files, err := filepath.Glob(absolute(t, repository+"/deploy/prometheus/*.yaml"))
	require.NoError(t, err)
	files = slices.DeleteFunc(files, func(path string) bool { return strings.HasSuffix(path, "_test.yaml") })
	require.NotEmpty(t, files)
	addr := reservePort(t)
	members := strings.Split(strings.ReplaceAll(d.endpoints(), "http://", ""), ",")
	config := fmt.Sprintf(prometheusConfig, scrapeInterval, quoted(files...),
		quoted(members...), quoted(d.consoleAddr), quoted(d.workerAddrs...), quoted(addr))
	require.NoError(t, os.WriteFile(filepath.Join(d.dir, "prometheus.yaml"), []byte(config), 0o644))

	p := startProcess(t, d.dir, "prometheus", nil, absolute(t, binary),
		"--config.file=prometheus.yaml", "--storage.tsdb.path=prometheus", "--web.listen-address="+addr)
	t.Cleanup(func() { assert.NoError(t, p.stop(syscall.SIGTERM)) })
	m := monitor{url: "http://" + addr, ruleFiles: files, targets: len(members) + len(d.workerAddrs) + 2}
	if err := awaitPage(t.Context(), m.url+"/-/ready"); err != nil {
		t.Fatalf("%v\n%s", err, readLog(t, d.dir, p.name))
	}
	return m
}

func quoted(items ...string) string { return `"` + strings.Join(items, `", "`) + `"` }

func get(address string) ([]byte, error) {
	c := http.Client{Timeout: patience}
	response, err := c.Get(address)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %.300s", response.Status, body)
	}
	return body, err
}

func awaitPage(ctx context.Context, address string) error {
	return await(ctx, func() error {
		_, err := get(address)
		return err
	})
}

// call decodes the data of a response of the HTTP API. After an error, the test has failed and goes on.
func (m monitor) call(t *testing.T, route string, params url.Values, data any) {
	body, err := get(m.url + "/api/v1/" + route + "?" + params.Encode())
	if assert.NoError(t, err, "%s", params) {
		assert.NoError(t, json.Unmarshal(body, &struct{ Data any }{data}))
	}
}

func (m monitor) query(t *testing.T, expr string) model.Vector {
	var data struct{ Result model.Vector }
	m.call(t, "query", url.Values{"query": {expr}}, &data)
	return data.Result
}

func (m monitor) queryRange(t *testing.T, expr string, p period) model.Matrix {
	var data struct{ Result model.Matrix }
	m.call(t, "query_range", url.Values{
		"query": {expr},
		"start": {p.from.Format(time.RFC3339)},
		"end":   {p.to.Format(time.RFC3339)},
		"step":  {scrapeInterval.String()},
	}, &data)
	return data.Result
}

// wholeRun is a range that covers all samples.
const wholeRun = "[1y]"

func checkAlerts(t *testing.T, m monitor) {
	for _, s := range m.query(t, "count_over_time(ALERTS"+wholeRun+")") {
		report := t.Errorf
		if s.Metric["alertstate"] == "pending" {
			report = t.Logf
		}
		report("for %s in all: %s", time.Duration(s.Value)*scrapeInterval, s.Metric)
	}
}

func checkRules(t *testing.T, m monitor) {
	evaluated := m.query(t, "prometheus_rule_evaluations_total > 0").String()
	for _, file := range m.ruleFiles {
		assert.Contains(t, evaluated, file)
	}
	failures := m.query(t, "prometheus_rule_evaluation_failures_total or prometheus_template_text_expansion_failures_total")
	assert.Greater(t, len(failures), len(m.ruleFiles))
	for _, s := range failures {
		assert.Zero(t, s.Value, s.Metric.String())
	}
}

// checkScrapes allows for scrapes that meet a restart, and for the start of Prometheus.
func checkScrapes(t *testing.T, m monitor, run period) {
	due := float64(run.to.Sub(run.from) / scrapeInterval)
	targets := m.query(t, "sum_over_time(up"+wholeRun+")")
	assert.Len(t, targets, m.targets)
	for _, s := range targets {
		assert.GreaterOrEqual(t, float64(s.Value), 0.9*due-2, "successful scrapes of %s", s.Metric)
	}
}
