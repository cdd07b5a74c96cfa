package upgrade_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

const rateLimit = 50

// The keys of testdata/rateprogram.
var (
	rateBucketKey   = layout.RateKey("crm", "acme")
	rateClaimPrefix = rateBucketKey + layout.RateClaimInfix
	rateGrantPrefix = rateBucketKey + layout.RateGrantInfix
)

// rateProgram is the path of a build of testdata/rateprogram.
type rateProgram string

// buildRateProgram builds this tree for an empty commit.
func buildRateProgram(t *testing.T, commit string) rateProgram {
	path := filepath.Join(t.TempDir(), "rateprogram")
	err := harness.BuildProgram(t.Context(), commit, "upgrade/testdata/rateprogram/main.go", path)
	if errors.Is(err, harness.ErrNoHistory) {
		testrun.Missing(t, err)
	}
	require.NoError(t, err)
	return rateProgram(path)
}

// rateFleet is processes that share one key, in a namespace of their own.
type rateFleet struct {
	*testing.T
	ctx    context.Context
	burst  int
	config client.Config
	client *client.Client

	granted wakeup.Signal
	mu      sync.Mutex // protects grants
	grants  []rateGrant
}

// rateGrant is a call that has got a permit.
type rateGrant struct {
	process      *rateProcess
	began, ended time.Time
}

// rateCaller is how a process takes permits.
type rateCaller struct {
	waits     bool
	roundTrip time.Duration
	pause     time.Duration // after each permit
}

// rateProcess is a running rateProgram.
type rateProcess struct {
	stop func() // waits for an orderly exit
}

func newRateFleet(t *testing.T, endpoints []string, burst int) *rateFleet {
	config := client.Config{Endpoints: endpoints, Namespace: t.Name() + "/"}
	c, err := client.New(config)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return &rateFleet{T: t, ctx: interoptest.Context(t), burst: burst, config: config, client: c, granted: wakeup.New()}
}

// launch starts a process, until the test ends.
func (f *rateFleet) launch(program rateProgram, caller rateCaller) *rateProcess {
	cmd := exec.Command(string(program), "-endpoint="+f.config.Endpoints[0], "-namespace="+f.config.Namespace,
		fmt.Sprint("-limit=", rateLimit), fmt.Sprint("-burst=", f.burst),
		fmt.Sprint("-waits=", caller.waits), fmt.Sprint("-round-trip=", caller.roundTrip), fmt.Sprint("-pause=", caller.pause))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(f, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(f, err)
	require.NoError(f, cmd.Start())

	p := &rateProcess{}
	var reading sync.WaitGroup
	p.stop = sync.OnceFunc(func() {
		kill := time.AfterFunc(interoptest.Timeout, func() { _ = cmd.Process.Kill() })
		defer kill.Stop()
		assert.NoError(f, stdin.Close())
		reading.Wait()
		assert.NoError(f, cmd.Wait(), "%q:\n%s", cmd.Args, &stderr)
	})
	reading.Go(func() { f.readGrants(p, stdout) })
	f.Cleanup(p.stop)
	return p
}

func (f *rateFleet) readGrants(p *rateProcess, output io.Reader) {
	lines := bufio.NewScanner(output)
	for lines.Scan() {
		var began, ended int64
		_, err := fmt.Sscan(lines.Text(), &began, &ended)
		assert.NoError(f, err)
		f.mu.Lock()
		f.grants = append(f.grants, rateGrant{process: p, began: time.Unix(0, began), ended: time.Unix(0, ended)})
		f.mu.Unlock()
		f.granted.Notify()
	}
	assert.NoError(f, lines.Err())
}

// grantsSince returns the grants whose calls began at or after a time, in the order of their ends.
func (f *rateFleet) grantsSince(since time.Time) []rateGrant {
	f.mu.Lock()
	defer f.mu.Unlock()
	grants := slices.DeleteFunc(slices.Clone(f.grants), func(g rateGrant) bool { return g.began.Before(since) })
	slices.SortFunc(grants, func(a, b rateGrant) int { return a.ended.Compare(b.ended) })
	return grants
}

// requirePermits waits until a process has got some more permits, which must be before the fleet has got outOf.
func (f *rateFleet) requirePermits(what string, p *rateProcess, permits, outOf int) {
	since := time.Now()
	for {
		grants := f.grantsSince(since)
		all := len(grants)
		own := len(slices.DeleteFunc(grants, func(g rateGrant) bool { return g.process != p }))
		if own >= permits {
			f.Logf("%s has got %d of %d permits", what, own, all)
			return
		}
		require.Less(f, all, outOf, "%s has got only %d permits", what, own)
		select {
		case <-f.granted:
		case <-f.ctx.Done():
			require.FailNow(f, "the fleet gets no permits", "%s has got %d of %d", what, own, all)
		}
	}
}

// awaitPut waits for the next write of a key, or of one in a range.
func (f *rateFleet) awaitPut(key string, opts ...client.WatchOption) (written client.KV) {
	for ev, err := range f.client.Watch(f.ctx, key, opts...) {
		require.NoError(f, err, "waiting for %s", key)
		written = ev.KV
		if ev.Type == client.EventPut {
			break
		}
	}
	return written
}

// awaitNoKeys waits until no key has a prefix.
func (f *rateFleet) awaitNoKeys(prefix string) {
	for _, err := range f.client.WatchBatches(f.ctx, prefix, client.Prefix()) {
		require.NoError(f, err, "keys remain under %s", prefix)
		res, err := f.client.Get(f.ctx, prefix, client.Prefix())
		require.NoError(f, err)
		if len(res.KVs) == 0 {
			return
		}
	}
}

// requireBound checks the calls that begin and end within any window.
func (f *rateFleet) requireBound() {
	const clockError = 5 * time.Millisecond // between the processes' clocks, which is a quarter of a permit
	for _, first := range f.grantsSince(time.Time{}) {
		for i, last := range f.grantsSince(first.began) {
			window := last.ended.Sub(first.began) + clockError
			require.LessOrEqual(f, float64(i+1), float64(f.burst)+rateLimit*window.Seconds(), "permits within %v", window)
		}
	}
}
