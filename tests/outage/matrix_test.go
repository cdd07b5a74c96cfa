package outage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

// outage is one kind of trouble. It has passed when happen returns; happen calls
// last to let it go on for outageTime while the calls are given work.
type outage struct {
	name    string
	members int
	happen  func(r *rig, last func())
}

var outages = []outage{
	{"no quorum", 3, func(r *rig, last func()) {
		r.cluster.Kill(0)
		r.cluster.Kill(1)
		last()
		r.cluster.Restart(0)
	}},
	{"all members restarted", 3, func(r *rig, last func()) {
		for i := range 3 {
			r.cluster.Kill(i)
		}
		last()
		for i := range 3 {
			_, err := r.cluster.Start(i)
			require.NoError(r.t, err)
		}
		r.cluster.WaitReady(0)
	}},
	{"a hung member", 3, func(r *rig, last func()) {
		r.hung.Store(new(r.busiest())) // and it stays so
		last()
	}},
	{"no space", 1, func(r *rig, last func()) {
		var err error
		for i := 0; err == nil && i < 1000; i++ {
			_, err = r.driver.Put(r.t.Context(), fmt.Sprint("fill/", i), make([]byte, quotaBytes/64))
		}
		require.ErrorIs(r.t, err, client.ErrNoSpace)
		r.revokeAll() // so that every call has to write
		last()
		_, err = r.driver.Delete(r.t.Context(), "fill/", client.Prefix())
		require.NoError(r.t, err)
		_, err = repeat(r.t.Context(), func() (*client.PutResult, error) { return r.driver.Put(r.t.Context(), "fill/0", nil) })
		require.NoError(r.t, err)
	}},
	{"compaction", 1, func(r *rig, last func()) {
		defer r.link.Down()()
		last()
		res, err := r.driver.Put(r.t.Context(), "last", nil)
		require.NoError(r.t, err)
		require.NoError(r.t, r.driver.Compact(r.t.Context(), res.Revision))
	}},
	{"an expired token", 1, func(r *rig, last func()) {
		ctx := r.t.Context()
		require.NoError(r.t, errors.Join(r.driver.AddUser(ctx, "root", password), r.driver.AddRole(ctx, "root"),
			r.driver.GrantRole(ctx, "root", "root")))
		r.token.Store(new("expired.1"))
		restore := r.link.Down() // streams are opened again, with that token
		require.NoError(r.t, r.driver.EnableAuth(ctx))
		restore()
		last()
		r.token.Store(new(r.login()))
	}},
	{"a re-created cluster", 1, func(r *rig, last func()) {
		r.cluster.Kill(0)
		last()
		r.cluster.Config(0).DataDir += "-new"
		r.cluster.Restart(0)
	}},
	{"a restored cluster", 1, func(r *rig, last func()) {
		file, err := os.Create(filepath.Join(r.t.TempDir(), "snapshot.db"))
		require.NoError(r.t, err)
		_, err = r.driver.Snapshot(r.t.Context(), file)
		require.NoError(r.t, errors.Join(err, file.Close()))
		last() // what happens meanwhile is lost
		r.cluster.Kill(0)
		cfg := r.cluster.Config(0)
		cfg.DataDir += "-restored"
		_, err = server.Restore(server.RestoreConfig{
			Snapshot: file.Name(), Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster,
			AdvertisePeerURLs: cfg.ListenPeerURLs, BumpRevision: -1,
		})
		require.NoError(r.t, err)
		r.cluster.Restart(0)
	}},
}

func (r *rig) revokeAll() {
	ids, err := r.driver.Leases(r.t.Context())
	require.NoError(r.t, err)
	for _, id := range ids {
		if err := r.driver.Revoke(r.t.Context(), id); !errors.Is(err, client.ErrLeaseNotFound) {
			require.NoError(r.t, err)
		}
	}
}

// retryPauseMax is the recipes' longest pause between two attempts.
const retryPauseMax = 500 * time.Millisecond

// resumeLimit is the time within which a call must be back at work: one pause, one TTL, and one round of the test's
// own probe.
const resumeLimit = retryPauseMax + sessionTTL + probeTime

// TestEveryCallResumesAfterEveryOutage runs in virtual time, or over TCP with the build tag integration.
//
// Guarantee of docs/guarantees.md: Outages.
func TestEveryCallResumesAfterEveryOutage(t *testing.T) {
	for _, o := range outages {
		t.Run(o.name, func(t *testing.T) {
			t.Parallel()
			if testrun.RealTime() {
				busyMachine := testrun.Size(20*time.Second, 20*time.Second, 0)
				o.check(t, resumeLimit+busyMachine)
				return
			}
			bubble.Test(t, func(t *testing.T) { o.check(t, resumeLimit) })
		})
	}
}

// check runs all calls side by side through the outage. Each must resume within limit.
func (o outage) check(t *testing.T, limit time.Duration) {
	r := newRig(t, o.members)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var trials []*trial
	for _, c := range calls {
		tr := newTrial(r, c)
		trials = append(trials, tr)
		running.Go(func() {
			if err := c.run(ctx, tr.subject, tr.report); ctx.Err() == nil {
				t.Errorf("%s has ended: %v", c.covers[0], err)
			}
		})
	}
	forAll := func(f func(*trial)) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, tr := range trials {
			wg.Go(func() { f(tr) })
		}
	}
	forAll(func(tr *trial) { tr.mustWork(t, "before", time.Minute) })
	if t.Failed() {
		return
	}
	o.happen(r, func() {
		ctx, cancel := context.WithTimeout(ctx, outageTime)
		defer cancel()
		forAll(func(tr *trial) { _ = tr.works(ctx, "during") })
		<-ctx.Done()
	})
	forAll(func(tr *trial) { tr.mustWork(t, "after", limit) })
}

// probeTime is how long a call gets to show one piece of work before it is given another.
const probeTime = 250 * time.Millisecond

// trial is one call in one outage, in a namespace of its own.
type trial struct {
	call
	subject, driver *client.Client

	mu    sync.Mutex
	shown map[string]chan struct{} // closed when the call has reported the token
}

func newTrial(r *rig, c call) *trial {
	ns := c.covers[0] + "/"
	return &trial{call: c, subject: r.subject.Namespace(ns), driver: r.driver.Namespace(ns), shown: make(map[string]chan struct{})}
}

func (tr *trial) signal(token string) chan struct{} {
	if tr.shown[token] == nil {
		tr.shown[token] = make(chan struct{})
	}
	return tr.shown[token]
}

func (tr *trial) report(token string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	select {
	case <-tr.signal(token):
	default:
		close(tr.signal(token))
	}
}

// works gives the call work that carries token, until the call or the probe shows that it was done.
func (tr *trial) works(ctx context.Context, token string) error {
	tr.mu.Lock()
	shown := tr.signal(token)
	tr.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	var last error
	var probing sync.WaitGroup
	probing.Go(func() {
		for ok := true; ok; ok = backoff.Sleep(ctx, probeTime) {
			if err := tr.probe(ctx, tr.driver, token, tr.report); ctx.Err() == nil {
				last = err
			}
		}
	})
	select {
	case <-shown:
	case <-ctx.Done():
	}
	err := ctx.Err()
	cancel()
	probing.Wait()
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}

func (tr *trial) mustWork(t *testing.T, token string, limit time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	start := time.Now()
	if err := tr.works(ctx, token); err != nil {
		t.Errorf("%s does no work %s the outage: %v", tr.covers[0], token, err)
	} else if took := time.Since(start); token == "after" && took > time.Second {
		t.Logf("%s resumed after %v", tr.covers[0], took.Round(time.Millisecond))
	}
}
