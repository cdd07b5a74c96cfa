package cluster

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestForcedMemberWithPeersWarns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		warnings := func(forced bool, members int) int {
			ctx, cancel := context.WithTimeout(t.Context(), forcedWarningInterval*5/2)
			defer cancel()
			var log logtest.Recorder
			c := &Cluster{stopped: ctx, log: log.Logger(slog.LevelInfo), set: &memberSet{members: make([]state.Member, members)}}
			c.cfg.Stored.Forced = forced
			c.warnWhileForced()
			return strings.Count(log.String(), "still runs with force-new-cluster")
		}
		require.Equal(t, 2, warnings(true, 3))
		require.Zero(t, warnings(true, 1))
		require.Zero(t, warnings(false, 3))
	})
}
