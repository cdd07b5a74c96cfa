package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Cluster is a running cluster that one round of trials has to itself.
type Cluster interface {
	// Config returns the configuration of a client.
	Config() client.Config
	// Replace ends the cluster and starts another at the same endpoints: from the snapshot file, with revisions that
	// continue where it ends, or empty if snapshot is "".
	Replace(snapshot string) error
}

// Backend starts an empty cluster, calls f, and ends the cluster.
type Backend func(t *testing.T, f func(*testing.T, Cluster))

// Result is the outcome of one trial.
type Result struct {
	Row, Fault string
	Request    int    // at which the fault struck, from 1; 0 if the fault has no particular request
	Requests   int    // that the call made
	SecondAct  bool   // the call was repeated at once if it failed
	Failure    string // "" if the trial passed
}

// Run sweeps the rows with each of the faults, in parallel subtests.
func Run(t *testing.T, backend Backend, rows []Row, faults []Fault) {
	require.NotEmpty(t, rows, "no row is selected at this level")
	var trials atomic.Int64
	t.Cleanup(func() { t.Logf("%d rows, %d faults, %d trials", len(rows), len(faults), trials.Load()) })
	check := func(t *testing.T, results []Result) {
		trials.Add(int64(len(results)))
		for _, r := range results {
			if r.Failure != "" {
				t.Errorf("%s, fault %s at request %d (second act: %t):\n%s", r.Row, r.Fault, r.Request, r.SecondAct, r.Failure)
			}
		}
	}
	counted := CountRequests(t, backend, rows)
	if check(t, counted); t.Failed() {
		return
	}
	for _, fault := range faults {
		t.Run(fault.Name, func(t *testing.T) {
			t.Parallel()
			check(t, Inject(t, backend, rows, counted, fault))
		})
	}
}

// CountRequests runs each row once without a fault.
func CountRequests(t *testing.T, backend Backend, rows []Row) []Result {
	var trials []*Trial
	for _, row := range rows {
		trials = append(trials, newTrial(row, noFault, 0))
	}
	results := runRounds(t, backend, trials)
	for i, r := range results {
		if r.Failure == "" && r.Requests == 0 {
			results[i].Failure = "the call makes no request"
		}
	}
	return results
}

// Inject runs each row once for each of its requests, with the fault at that request, and then the second act of
// the trials whose call has failed. counted is the result of CountRequests for the same rows.
func Inject(t *testing.T, backend Backend, rows []Row, counted []Result, fault Fault) []Result {
	var trials []*Trial
	for i, row := range rows {
		if fault.delivery == untouched {
			trials = append(trials, newTrial(row, fault, 0))
			continue
		}
		for k := range counted[i].Requests {
			trials = append(trials, newTrial(row, fault, k+1))
		}
	}
	if fault.givesUp() { // the first act would repeat that of a deadline
		return runRounds(t, backend, secondActs(trials))
	}
	results := runRounds(t, backend, trials)
	failed := slices.DeleteFunc(trials, func(trial *Trial) bool { return !trial.callFailed })
	return append(results, runRounds(t, backend, secondActs(failed))...)
}

func newTrial(row Row, fault Fault, at int) *Trial {
	return &Trial{row: row, wire: &wire{fault: fault, at: at}}
}

// runRounds runs trials of one fault, and returns their results in the same order.
func runRounds(t *testing.T, backend Backend, trials []*Trial) []Result {
	rounds := [][]*Trial{nil} // the first is for those that share a cluster
	for i, trial := range trials {
		trial.namespace = fmt.Sprintf("trial%d/", i)
		if trial.row.Alone {
			rounds = append(rounds, []*Trial{trial})
		} else {
			rounds[0] = append(rounds[0], trial)
		}
	}
	for _, trials := range rounds {
		if len(trials) > 0 {
			backend(t, func(t *testing.T, c Cluster) { runRound(t, c, trials) })
		}
	}
	results := make([]Result, len(trials))
	for i, trial := range trials {
		results[i] = Result{
			Row: trial.row.Name, Fault: trial.wire.fault.Name, Request: trial.wire.at, Requests: trial.wire.requests,
			SecondAct: trial.secondAct, Failure: strings.Join(trial.failures, "\n"),
		}
	}
	return results
}

// round is what the trials on one cluster share.
type round struct {
	cluster       Cluster
	snapshotTaken chan struct{} // closed when every trial has reached its restore point, and the snapshot is saved
	replaced      chan struct{} // closed when every trial has reached its fault, and the cluster is replaced
}

func runRound(t *testing.T, cluster Cluster, trials []*Trial) {
	r := &round{cluster: cluster, snapshotTaken: make(chan struct{}), replaced: make(chan struct{})}
	var atSnapshot, atFault, running sync.WaitGroup
	atSnapshot.Add(len(trials))
	atFault.Add(len(trials))
	for _, trial := range trials {
		trial.round, trial.wire.struck = r, make(chan chan struct{})
		trial.atSnapshot, trial.atFault = sync.OnceFunc(atSnapshot.Done), sync.OnceFunc(atFault.Done)
		running.Go(func() { trial.runAndClean(t.Context()) })
	}
	var snapshot string
	var err error
	fault := trials[0].wire.fault
	if fault.change == clusterRestored {
		atSnapshot.Wait()
		snapshot = filepath.Join(t.TempDir(), "snapshot.db")
		err = saveSnapshot(t.Context(), trials[0].config(), snapshot)
	}
	close(r.snapshotTaken)
	if fault.replacesCluster() && err == nil {
		atFault.Wait()
		err = cluster.Replace(snapshot)
	}
	close(r.replaced)
	running.Wait()
	require.NoError(t, err)
}

func (t *Trial) runAndClean(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, trialLimit)
	t.Ctx = ctx
	defer func() {
		t.atSnapshot()
		t.atFault()
		cancel()
		t.mu.Lock()
		cleanups := slices.Clone(t.cleanups)
		t.mu.Unlock()
		for _, f := range slices.Backward(cleanups) {
			f()
		}
		t.running.Wait()
	}()
	if t.outage != nil {
		t.runInOutage()
		return
	}
	t.run()
}

func saveSnapshot(ctx context.Context, cfg client.Config, path string) error {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return errors.Join(err, c.Close())
	}
	_, err = c.Snapshot(ctx, file)
	return errors.Join(err, file.Close(), c.Close())
}
