//go:build deployment

package soak

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	duration = flag.Duration("duration", time.Hour, "how long the fleet works; at least 5m")
	program  = flag.String("latchkey", "", "the program of the members, agents and console; built from this tree if empty")
)

const (
	repository = "../.."
	// patience bounds each wait for something that takes seconds.
	patience = 2 * time.Minute
	// steps is into how many equal parts the schedule divides the run.
	steps = 15
)

func TestMain(m *testing.M) {
	addr := os.Getenv(metricsVariable)
	if addr == "" {
		os.Exit(m.Run())
	}
	if err := runWorker(addr); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func TestOrdinaryLife(t *testing.T) {
	require.GreaterOrEqual(t, *duration, 5*time.Minute, "-duration")
	dir, err := filepath.Abs(filepath.Join("_artifacts", time.Now().Format("20060102-150405")))
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(dir, 0o755))
	d := startDeployment(t, dir)
	prom := startPrometheus(t, d)
	t.Logf("console: http://%s, Prometheus: %s, files: %s", d.consoleAddr, prom.url, dir)

	run := period{from: time.Now(), to: time.Now().Add(*duration)}
	var findings []warning
	levels := make(levels)
	var observers sync.WaitGroup
	defer observers.Wait()
	ctx, cancel := context.WithDeadline(t.Context(), run.to)
	defer cancel()
	observers.Go(func() { findings = watchConsole(ctx, d.consoleAddr) })
	observers.Go(func() { levels.watchProcesses(ctx, t, d.longLived()) })
	followSchedule(t, d, run)
	observers.Wait()

	t.Run("alerts", func(t *testing.T) { checkAlerts(t, prom) })
	t.Run("rules", func(t *testing.T) { checkRules(t, prom) })
	t.Run("scrapes", func(t *testing.T) { checkScrapes(t, prom, run) })
	t.Run("dashboards", func(t *testing.T) { checkDashboards(t, prom, run) })
	t.Run("levels", func(t *testing.T) { checkLevels(t, prom, levels, run) })
	t.Run("console", func(t *testing.T) { checkConsole(t, findings, d.events) })
	t.Run("work", func(t *testing.T) { checkWork(t, d, run) })
	t.Run("logs", func(t *testing.T) { checkLogs(t, d) })
	t.Run("shutdown", d.stopFleet)
}

// followSchedule restarts the members early, which leaves their new processes time to level off.
func followSchedule(t *testing.T, d *deployment, run period) {
	for step := 1; step < steps; step++ {
		pause(t.Context(), time.Until(run.at(float64(step)/steps)))
		logPressure(t)
		switch step {
		case 2:
			d.restartMembers(t)
		case 4, 11: // LatchkeyHandlersFail fires for failures that are less than 17 minutes apart.
			d.failDependency(t)
		}
		if *duration >= time.Hour || step%3 == 0 {
			d.deploy(t)
		}
	}
}

// logPressure tells the effects of a busy machine from those of a fault, if the kernel has the figures.
func logPressure(t *testing.T) {
	if data, err := os.ReadFile("/proc/pressure/cpu"); err == nil {
		line, _, _ := strings.Cut(string(data), "\n")
		t.Logf("%s CPU pressure: %s", time.Now().Format(time.TimeOnly), line)
	}
}

type period struct{ from, to time.Time }

// at returns the time at which a share of the period has passed.
func (p period) at(share float64) time.Time {
	return p.from.Add(time.Duration(share * float64(p.to.Sub(p.from))))
}

func (p period) contains(t time.Time) bool { return !t.Before(p.from) && !t.After(p.to) }

// pause waits for d, and reports whether ctx is still live.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// await repeats a check until it passes, or returns its last error.
func await(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		err := check()
		if err == nil || !pause(ctx, time.Second) {
			return err
		}
	}
}
