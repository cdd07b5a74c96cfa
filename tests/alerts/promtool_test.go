//go:build promtool

package alerts

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// Times are in seconds from the first scrape.
const (
	minute = 60
	step   = 5 // every scrape is at a multiple of it
	end    = 40 * minute
)

// A curve gives a series' value at a time, or NaN if a scrape at that time does not return the series.
type curve func(at float64) float64

// A target has the curve of each series, by its name and labels.
type target map[string]curve

// The parts of promtool's test file.
type (
	testFile struct {
		RuleFiles []string `yaml:"rule_files"`
		Tests     []testGroup
	}
	testGroup struct {
		Name     string
		Interval string
		Series   []inputSeries `yaml:"input_series"`
		Queries  []query       `yaml:"promql_expr_test"`
	}
	inputSeries struct{ Series, Values string }
	query       struct {
		Expr    string
		At      string   `yaml:"eval_time"`
		Samples []sample `yaml:"exp_samples"`
	}
	sample struct {
		Labels string
		Value  float64
	}
)

// none expects an empty result at the end.
func none(expr string) query {
	return query{Expr: expr, At: fmt.Sprintf("%ds", end)}
}

// one expects exactly one series at the end.
func one(expr string) query {
	q := none("count(" + expr + ")")
	q.Samples = []sample{{Labels: "{}", Value: 1}}
	return q
}

// scrape samples the target every interval, from offset on.
func (tg target) scrape(instance string, interval, offset int) []inputSeries {
	var all []inputSeries
	for series, valueAt := range tg {
		var values []string
		for at := 0; at <= end; at += step {
			switch value := valueAt(float64(at)); {
			case at%interval != offset:
				values = append(values, "_")
			case math.IsNaN(value):
				values = append(values, "stale")
			default:
				values = append(values, strconv.FormatFloat(value, 'f', -1, 64))
			}
		}
		name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		all = append(all, inputSeries{
			Series: fmt.Sprintf(`%s{job="latchkey",instance=%q,%s}`, name, instance, labels),
			Values: strings.Join(values, " "),
		})
	}
	return all
}

// evaluate runs the rules and the queries on the instances a, b and c. It does so with two scrape intervals, and with each
// instance as the one whose samples are the oldest.
func evaluate(t *testing.T, rules string, targets [3]target, queries []query) {
	t.Helper()
	promtool := testrun.Program(t, "promtool")
	rulePath, err := filepath.Abs(filepath.Join("../../deploy/prometheus", rules))
	require.NoError(t, err)
	require.FileExists(t, rulePath)
	file := testFile{RuleFiles: []string{rulePath}}
	for _, interval := range []int{15, minute} {
		offsets := []int{0, step, interval * 2 / 3}
		for rotation := range offsets {
			group := testGroup{
				Name:     fmt.Sprintf("every %d s, rotation %d", interval, rotation),
				Interval: fmt.Sprintf("%ds", step),
				Queries:  queries,
			}
			for i, instance := range []string{"a", "b", "c"} {
				offset := offsets[(i+rotation)%len(offsets)]
				group.Series = append(group.Series, targets[i].scrape(instance, interval, offset)...)
			}
			file.Tests = append(file.Tests, group)
		}
	}
	text, err := yaml.Marshal(file)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "test.yaml")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", path).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
