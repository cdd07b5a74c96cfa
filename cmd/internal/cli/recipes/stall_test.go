package recipes

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestStallIsShownOnlyWhileThereIsOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		answers := func(since time.Time) (header []string, queueJSON, groupJSON string) {
			stats := statsAnswer(queue.Stats{StalledSince: since}, nil, nil)
			q, err := json.Marshal(stats.JSON)
			require.NoError(t, err)
			g, err := json.Marshal(groupOf("g", pubsub.Lag{StalledSince: since}))
			require.NoError(t, err)
			return stats.Table.Header, string(q), string(g)
		}
		usual, q, g := answers(time.Time{})
		require.NotContains(t, q+g, "stalled")
		header, q, g := answers(time.Now().Add(-6 * time.Minute))
		require.Equal(t, append(usual, "STALLED"), header)
		require.Contains(t, q, `"stalled":360`)
		require.Contains(t, g, `"stalled":360`)
	})
}

func TestOnlyABlockedPartitionIsMarked(t *testing.T) {
	lag := pubsub.Lag{Partitions: []pubsub.PartitionLag{{Partition: 0}, {Partition: 1, Blocked: true}}}
	got, err := json.Marshal(groupOf("g", lag).Partitions)
	require.NoError(t, err)
	require.JSONEq(t, `[{"partition":0,"after":"0.0","lag":0},{"partition":1,"after":"0.0","lag":0,"blocked":true}]`, string(got))
}
