package compatibility_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/tests/sweep"
	"github.com/latchkey-go/latchkey/tests/sweep/rows"
)

// rowsAtOnce keeps a member's clients to under a hundred. With more, as the rows of queues have, health checks time out on a
// busy machine, which adds faults that the trials do not expect.
const rowsAtOnce = 8

const quickRowStep = 8

// TestSweepOnEtcd runs the table of the fault sweep, with every fault, on an etcd process. The quick size has a sample
// of the rows that need no cluster of their own.
//
// Guarantee of docs/guarantees.md: Three outcomes.
func TestSweepOnEtcd(t *testing.T) {
	t.Parallel()
	var table []sweep.Row
	for i, row := range rows.All() {
		sampled := i%quickRowStep == 0 && !row.Alone
		if !row.NotOnEtcd && (sampled || testrun.AtLeast(testrun.Full)) {
			table = append(table, row)
		}
	}
	for part := range slices.Chunk(table, rowsAtOnce) {
		t.Run("from "+strings.ReplaceAll(part[0].Name, "/", ","), func(t *testing.T) {
			sweep.Run(t, onEtcd, part, slices.Concat(sweep.Faults, sweep.EtcdFaults))
		})
	}
}

func onEtcd(t *testing.T, f func(*testing.T, sweep.Cluster)) {
	// The trials start a member hundreds of times, and never crash its machine.
	c, err := harness.Start(t.Context(), harness.Config{Kind: harness.Etcd, Flags: []string{
		"--unsafe-no-fsync", "--heartbeat-interval=10", "--election-timeout=50", "--bcrypt-cost=4",
	}})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	f(t, etcdCluster{t, c})
}

type etcdCluster struct {
	t       *testing.T
	cluster *harness.Cluster
}

func (c etcdCluster) Config() client.Config { return client.Config{Endpoints: c.cluster.Endpoints()} }

// Replace gives the new cluster another id. With the old one, the writes of the first trials to resume would take the
// revision and the raft index past what the others have seen, which a client cannot detect.
func (c etcdCluster) Replace(snapshot string) error {
	const token = "--initial-cluster-token=replaced"
	m := c.cluster.Members[0]
	if err := m.Kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(m.DataDir); err != nil {
		return err
	}
	if snapshot != "" {
		interoptest.Run(c.t, harness.ToolEtcdutl, "snapshot", "restore", snapshot, "--name="+m.Name, "--data-dir="+m.DataDir,
			fmt.Sprintf("--initial-cluster=%s=%s", m.Name, m.PeerURL), "--initial-advertise-peer-urls="+m.PeerURL, token)
	}
	m.AddFlags(token)
	ctx, cancel := context.WithTimeout(c.t.Context(), interoptest.Timeout)
	defer cancel()
	return m.Start(ctx)
}
