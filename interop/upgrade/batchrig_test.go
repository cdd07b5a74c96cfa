package upgrade_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The names of testdata/batchprogram, and the batch of most tests.
const (
	batchSet   = "imports"
	batchQueue = "rows"
	batchID    = "nightly"
)

// batchProgram is the path of a build of testdata/batchprogram.
type batchProgram string

// buildBatchProgram builds this tree for an empty commit.
func buildBatchProgram(t *testing.T, commit string) batchProgram {
	path := filepath.Join(t.TempDir(), "batchprogram")
	err := harness.BuildProgram(t.Context(), commit, "upgrade/testdata/batchprogram/main.go", path)
	if errors.Is(err, harness.ErrNoHistory) {
		testrun.Missing(t, err)
	}
	require.NoError(t, err)
	return batchProgram(path)
}

// batchRig is a set with AllowRetry and its queue, in a namespace of their own.
type batchRig struct {
	*testing.T
	ctx               context.Context
	released, current batchProgram

	config client.Config
	client *client.Client
	set    *batch.Set[string]
	rows   *queue.Queue[string]
}

func newBatchRig(t *testing.T, endpoints []string, released, current batchProgram) *batchRig {
	r := &batchRig{T: t, ctx: interoptest.Context(t), released: released, current: current}
	r.config = client.Config{Endpoints: endpoints, Namespace: t.Name() + "/"}
	r.client = r.newClient()
	r.set = r.open(r.client)
	var err error
	r.rows, err = queue.Open[string](r.ctx, r.client, batchQueue)
	require.NoError(t, err)
	return r
}

func (r *batchRig) newClient(opts ...grpc.DialOption) *client.Client {
	config := r.config
	config.DialOptions = opts
	c, err := client.New(config)
	require.NoError(r, err)
	r.Cleanup(func() { assert.NoError(r, c.Close()) })
	return c
}

func (r *batchRig) open(c *client.Client, opts ...batch.Option) *batch.Set[string] {
	set, err := batch.Open[string](r.ctx, c, batchSet, append(opts, batch.AllowRetry())...)
	require.NoError(r, err)
	return set
}

func (r *batchRig) arguments(args ...string) []string {
	return append([]string{r.config.Endpoints[0], r.config.Namespace}, args...)
}

// call runs a command to its end.
func (r *batchRig) call(p batchProgram, args ...string) {
	out, err := exec.CommandContext(r.ctx, string(p), r.arguments(args...)...).CombinedOutput()
	require.NoError(r, err, "%q:\n%s", args, out)
}

// batchProcess is a running command.
type batchProcess struct {
	pid  int
	stop func() // waits for an orderly exit
}

// launch starts the command "run" or "work", until the test ends.
func (r *batchRig) launch(p batchProgram, command string) batchProcess {
	cmd := exec.Command(string(p), r.arguments(command)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(r, err)
	require.NoError(r, cmd.Start())
	stop := sync.OnceFunc(func() {
		kill := time.AfterFunc(interoptest.Timeout, func() { _ = cmd.Process.Kill() })
		defer kill.Stop()
		assert.NoError(r, stdin.Close())
		assert.NoError(r, cmd.Wait(), "%s:\n%s", command, &stderr)
	})
	r.Cleanup(stop)
	return batchProcess{pid: cmd.Process.Pid, stop: stop}
}

func (r *batchRig) addRows(b *batch.Batch, rows ...string) {
	for _, row := range rows {
		require.NoError(r, batch.Add(r.ctx, b, r.rows, row, row))
	}
}

func (r *batchRig) create(id string, rows ...string) {
	require.NoError(r, r.set.Create(r.ctx, id, "data", func(b *batch.Batch) error {
		r.addRows(b, rows...)
		return nil
	}))
}

// waitForFailure ends the batch with this tree's sweeps, unless it has ended.
func (r *batchRig) waitForFailure() batch.Status {
	status, err := r.set.Wait(r.ctx, batchID)
	require.ErrorIs(r, err, batch.ErrFailed)
	return status
}

func (r *batchRig) repair() {
	_, err := r.client.Put(r.ctx, "repaired", nil)
	require.NoError(r, err)
}

func (r *batchRig) status() batch.Status {
	status, err := r.set.Status(r.ctx, batchID)
	require.NoError(r, err)
	return status
}

func (r *batchRig) keys(prefix string) []client.KV {
	res, err := r.client.Get(r.ctx, prefix, client.Prefix())
	require.NoError(r, err)
	return res.KVs
}

// await calls done at once, and after each change of the namespace, until it returns true.
func (r *batchRig) await(what string, done func() bool) {
	for _, err := range r.client.WatchBatches(r.ctx, "", client.Prefix()) {
		require.NoError(r, err, "waiting for %s", what)
		if done() {
			return
		}
	}
}

// requireFollowUp waits for the nth follow-up of an ID, without sweeping.
func (r *batchRig) requireFollowUp(id string, n int64, want string) {
	key := "followed/" + id
	r.await(key, func() bool {
		followed := r.keys(key)
		return len(followed) > 0 && followed[0].Version >= n
	})
	followed := r.keys(key)[0]
	require.Equal(r, want, string(followed.Value))
	require.Equal(r, n, followed.Version)
}

func (r *batchRig) awaitSweeper(p batchProcess) {
	r.await("the sweeper", func() bool {
		stats, err := r.set.Stats(r.ctx)
		require.NoError(r, err)
		return strings.HasSuffix(stats.Sweeper, fmt.Sprint(":", p.pid))
	})
}

// leftKeys returns the keys of the set, except that of its sweeper, and the results of the jobs.
func (r *batchRig) leftKeys() (keys []string) {
	for _, kv := range slices.Concat(r.keys(layout.BatchRoot), r.keys(layout.QueuePrefix(batchQueue)+layout.QueueResults)) {
		if !strings.HasSuffix(kv.Key, layout.BatchCollector) {
			keys = append(keys, kv.Key)
		}
	}
	return keys
}

// retryWithPause is a Retry that calls duringHold after it has opened the batch again, and before it redrives.
func (r *batchRig) retryWithPause(duringHold func()) (redriven int, err error) {
	header := r.config.Namespace + layout.BatchPrefix(batchSet) + layout.BatchOpen + batchID
	storesHeader := func(op *pb.RequestOp) bool { return string(op.GetRequestPut().GetKey()) == header }
	paused := false
	pause := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		txn, _ := req.(*pb.TxnRequest)
		if err == nil && slices.ContainsFunc(txn.GetSuccess(), storesHeader) && !paused {
			paused = true
			duringHold()
		}
		return err
	}
	redriven, err = r.open(r.newClient(grpc.WithChainUnaryInterceptor(pause))).Retry(r.ctx, batchID)
	require.True(r, paused, "Retry has stored no hold: %v", err)
	return redriven, err
}
