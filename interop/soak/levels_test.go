//go:build deployment

package soak

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
)

const (
	residentMemory = "process_resident_memory_bytes"
	openFiles      = "process_open_fds"
)

// slack has the metrics that must level off, and by how much each may grow beyond a tenth.
var slack = map[string]float64{
	"etcd_debugging_mvcc_keys_total":    0,
	"etcd_debugging_mvcc_watcher_total": 3,
	"latchkey_leases":                   2,
	"latchkey_live_bytes":               0,
	"latchkey_history_bytes":            16 << 20, // rises and falls between compactions
	"go_goroutines":                     5,
	"go_memstats_next_gc_bytes":         1 << 20, // follows the live heap
	residentMemory:                      4 << 20,
	openFiles:                           3,
}

type gauge struct{ metric, owner string }

// levels has the samples of each gauge.
type levels map[gauge][]model.SamplePair

// watchProcesses samples from /proc until ctx ends, because most of the processes export no metrics of themselves.
func (l levels) watchProcesses(ctx context.Context, t *testing.T, processes []*process) {
	for pause(ctx, scrapeInterval) {
		for _, p := range processes {
			assert.NoError(t, l.sampleProcess(p), p.name)
		}
	}
}

func (l levels) sampleProcess(p *process) error {
	dir := fmt.Sprintf("/proc/%d/", p.cmd.Process.Pid)
	files, err := os.ReadDir(dir + "fd")
	if err != nil {
		return err
	}
	statm, err := os.ReadFile(dir + "statm")
	if err != nil {
		return err
	}
	var size, resident int
	if _, err := fmt.Sscan(string(statm), &size, &resident); err != nil {
		return err
	}
	l.add(gauge{openFiles, p.name}, len(files))
	l.add(gauge{residentMemory, p.name}, resident*os.Getpagesize())
	return nil
}

func (l levels) add(g gauge, value int) {
	l[g] = append(l[g], model.SamplePair{Timestamp: model.Now(), Value: model.SampleValue(value)})
}

// checkLevels compares minutes 32 to 40 of an hour with minutes 52 to 60. Each window has two deploys. Before the first,
// the members have restarted, their history is full, and messages and idempotency keys have begun to expire.
func checkLevels(t *testing.T, m monitor, l levels, run period) {
	for metric := range slack {
		// Connections and watchers move between the members, so a job's targets are summed.
		result := m.queryRange(t, `sum by (job) (`+metric+`{job!="prometheus"})`, run)
		assert.NotEmpty(t, result, metric)
		for _, series := range result {
			l[gauge{metric, "job " + string(series.Metric["job"])}] = series.Values
		}
	}
	judged := run.to.Sub(run.from) >= time.Hour
	if !judged {
		t.Log("growth is not judged in a run of less than an hour")
	}
	byName := func(a, b gauge) int { return strings.Compare(a.metric+a.owner, b.metric+b.owner) }
	for _, g := range slices.SortedFunc(maps.Keys(l), byName) {
		early := median(t, l[g], period{run.at(8.0 / steps), run.at(10.0 / steps)})
		late := median(t, l[g], period{run.at(13.0 / steps), run.to})
		t.Logf("%s of %s: %.0f, then %.0f", g.metric, g.owner, early, late)
		if judged && late > 1.1*early+slack[g.metric] {
			t.Errorf("%s of %s keeps growing", g.metric, g.owner)
		}
	}
}

func median(t *testing.T, samples []model.SamplePair, window period) float64 {
	var values []float64
	for _, s := range samples {
		if window.contains(s.Timestamp.Time()) {
			values = append(values, float64(s.Value))
		}
	}
	if !assert.NotEmpty(t, values, "samples from %s on", window.from) {
		return 0
	}
	slices.Sort(values)
	return values[len(values)/2]
}
