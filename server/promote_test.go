//go:build integration

package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/api"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// Each of these learners has the leader's whole log when its promotion is asked for, and would cost the quorum.
func TestLearnerThatCannotAcknowledgeIsNotPromoted(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	leader := soleMember(ctx, t, Config{DataDir: t.TempDir()})
	var d stallingDisk
	learner := addLearner(ctx, t, leader, func(cfg *Config) {
		cfg.files = syncFiles{disk.OS(), func() error {
			d.gate.RLock()
			defer d.gate.RUnlock()
			return nil
		}}
	})
	t.Cleanup(d.resume)

	d.stall()
	_, err := leader.cluster.PromoteMember(ctx, learner.ID())
	require.ErrorIs(t, err, api.ErrLearnerNotReady, "its disk has stalled")
	d.resume()
	require.NoError(t, learner.node.Confirm(ctx))

	learner.Kill()
	_, err = leader.cluster.PromoteMember(ctx, learner.ID())
	require.ErrorIs(t, err, api.ErrLearnerNotReady, "it is dead")
	require.NoError(t, putOn(ctx, leader, "later", "v"))
}
