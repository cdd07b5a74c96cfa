//go:build deployment

package soak

import (
	"encoding/json"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// mayBeEmpty has the titles of the panels for what does not run here, with the reason.
var mayBeEmpty = map[string]string{
	"Quotas of prefixes in use": "no prefix has a quota by default",
	"Calls that failed":         "there may be none",
	"Open batches":              "the workers start no batch",
	"Jobs of open batches":      "the workers start no batch",
	"Outbox rows":               "the workers have no SQL database",
	"Oldest waiting outbox row": "the workers have no SQL database",

	"Rate limits: calls by outcome":                  "the workers use no limiter",
	"Rate limits: wait for a grant, 99th percentile": "the workers use no limiter",
}

// mostlyZero has the titles of the panels that show only trouble.
var mostlyZero = []string{"Calls that failed", "Dead letters", "Losses by cause", "Retried errors"}

var labelValues = regexp.MustCompile(`^label_values\((.+), *(\w+)\)$`)

type dashboard struct {
	Templating struct {
		List []struct{ Name, Type, Query string }
	}
	Panels []panel
}

type panel struct {
	Title   string
	Targets []struct{ Expr string }
	Panels  []panel // of a collapsed row
}

func checkDashboards(t *testing.T, m monitor, run period) {
	files, err := filepath.Glob(repository + "/deploy/grafana/*.json")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			data, err := os.ReadFile(file)
			require.NoError(t, err)
			var d dashboard
			require.NoError(t, json.Unmarshal(data, &d))
			queries := checkPanels(t, m, run, d.Panels, d.variables(t, m))
			assert.Positive(t, queries)
			t.Logf("%d queries", queries)
		})
	}
}

// variables returns the values that Grafana would choose.
func (d dashboard) variables(t *testing.T, m monitor) map[string]string {
	variables := map[string]string{"__rate_interval": model.Duration(4 * scrapeInterval).String()}
	for _, v := range d.Templating.List {
		if v.Type == "datasource" {
			continue
		}
		match := labelValues.FindStringSubmatch(v.Query)
		require.NotNil(t, match, "the query of $%s: %s", v.Name, v.Query)
		var values []string
		m.call(t, "label/"+match[2]+"/values", url.Values{"match[]": {match[1]}}, &values)
		require.Len(t, values, 1, "the values of $%s", v.Name)
		variables[v.Name] = values[0]
	}
	return variables
}

func checkPanels(t *testing.T, m monitor, run period, panels []panel, variables map[string]string) (queries int) {
	for _, p := range panels {
		queries += len(p.Targets) + checkPanels(t, m, run, p.Panels, variables)
		for _, target := range p.Targets {
			expr := os.Expand(target.Expr, func(name string) string {
				assert.Contains(t, variables, name, p.Title)
				return variables[name]
			})
			if slices.Contains(mostlyZero, p.Title) {
				for _, s := range m.queryRange(t, "("+expr+") > 0", run) {
					shown := time.Duration(len(s.Values)) * scrapeInterval
					assert.Less(t, shown, run.to.Sub(run.from)/2, "how long %q shows %s", p.Title, s.Metric)
				}
			}
			if hasNumber(m.queryRange(t, expr, run)) {
				continue
			}
			if reason, ok := mayBeEmpty[p.Title]; ok {
				t.Logf("%q has no data: %s", p.Title, reason)
			} else {
				t.Errorf("%q has no data: %s", p.Title, expr)
			}
		}
	}
	return queries
}

func hasNumber(result model.Matrix) bool {
	for _, series := range result {
		for _, s := range series.Values {
			if !math.IsNaN(float64(s.Value)) {
				return true
			}
		}
	}
	return false
}
