package sweep

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// Trial is one row under one fault at one request. It takes the place of a *testing.T, also for testify.
type Trial struct {
	// Ctx ends with the trial.
	Ctx context.Context
	// Client makes the operation and meets the fault. Other is a client in the same namespace that meets only the faults
	// of the whole cluster.
	Client, Other *client.Client

	row       Row
	round     *round
	wire      *wire
	namespace string
	// secondAct says that a call that fails is repeated at once.
	secondAct   bool
	callFailed  bool
	giveUpTimer *time.Timer // of callerLeavesSoon
	outage      *outage     // set if the trial is one of RunOutages

	destroyed atomic.Bool
	running   sync.WaitGroup
	// atSnapshot and atFault count the trial as arrived at the round's two meeting points, once.
	atSnapshot, atFault func()

	mu       sync.Mutex // protects the fields below
	failures []string
	cleanups []func()
}

// Errorf fails the trial.
func (t *Trial) Errorf(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures = append(t.failures, fmt.Sprintf(format, args...))
}

// FailNow ends the calling goroutine. It follows Errorf.
func (t *Trial) FailNow() { runtime.Goexit() }

// Go runs f in the background, such as another party of a barrier. f must return when Ctx ends.
func (t *Trial) Go(f func()) { t.running.Go(f) }

// Cleanup calls f at the end of the trial, after Ctx has ended. The last one added is called first.
func (t *Trial) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

// NewClient returns one more client like Other.
func (t *Trial) NewClient() *client.Client { return t.Connect(func(*client.Config) {}) }

func (t *Trial) config() client.Config {
	cfg := t.round.cluster.Config()
	cfg.Namespace = t.namespace
	if t.row.Configure != nil {
		t.row.Configure(&cfg)
	}
	return cfg
}

// Connect is NewClient with a configuration that change has modified.
func (t *Trial) Connect(change func(*client.Config)) *client.Client {
	cfg := t.config()
	change(&cfg)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c, err := client.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// RestorePoint marks the state in Setup that a restored cluster goes back to, so that the process can know more than
// that cluster. The default is the end of Setup.
func (t *Trial) RestorePoint() {
	t.atSnapshot()
	<-t.round.snapshotTaken
}

// Destroyed reports whether the fault has removed state: the session, the object or the cluster's recent history.
func (t *Trial) Destroyed() bool { return t.destroyed.Load() }

// Leases returns the leases that Client has asked for, whether or not they exist.
func (t *Trial) Leases() []client.LeaseID { return t.wire.granted() }

// Keys returns the keys with the prefix, without idempotency keys and busy neighbors.
func (t *Trial) Keys(prefix string) []client.KV {
	res, err := t.Other.Get(t.Ctx, prefix, client.Prefix())
	require.NoError(t, err)
	return slices.DeleteFunc(res.KVs, isIncidental)
}

func isIncidental(kv client.KV) bool { return client.IsMarker(kv.Key) || isNeighbor(kv) }

// DeleteAll deletes what Keys returns, at one revision. It lists them again if another goroutine of the call has
// created a key meanwhile.
func (t *Trial) DeleteAll() {
	const attempts = 100
	for range attempts {
		listed, err := t.Other.Get(t.Ctx, "", client.Prefix())
		require.NoError(t, err)
		txn := t.Other.Txn().If(client.CreateRevision("", client.Prefix()).Less(listed.Revision + 1))
		for _, kv := range slices.DeleteFunc(listed.KVs, isIncidental) {
			txn.Then(client.OpDelete(kv.Key))
		}
		res, err := txn.Commit(t.Ctx)
		require.NoError(t, err)
		if res.Succeeded {
			return
		}
	}
	require.Fail(t, "keys were created during each attempt to delete them")
}

// Count returns 1 if happened is true, and otherwise 0.
func Count(happened bool) int {
	if happened {
		return 1
	}
	return 0
}
