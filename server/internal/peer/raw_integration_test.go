//go:build integration

package peer

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// Connections that say nothing are bounded in number and time, and cost those that are there nothing.
func TestHalfOpenHandshakes(t *testing.T) {
	t.Parallel() // it mostly waits
	b := start(t, 2, "", withTiming(func(d *timing) { d.open = 3 * time.Second }))
	b.SetPeers(map[uint64][]string{1: nil})
	first := stranger(t, b.addr)
	require.NoError(t, first.greet(good))
	var silent []*connection
	for range 2 * handshakesMax {
		conn := stranger(t, b.addr)
		_, _ = conn.Write([]byte(greeting)) // without the newline; the surplus ones may be closed already
		silent = append(silent, conn)
	}
	// They keep nobody out: one that says who it is comes in while they wait.
	require.NoError(t, stranger(t, b.addr).greet(hello{good.cluster, good.from, good.to, kindControl}))
	for _, conn := range silent {
		_, err := conn.in.line(greetingMax)
		require.Error(t, err)
		require.NotErrorIs(t, err, errSilent)
	}
	require.GreaterOrEqual(t, b.Stats().Rejected, uint64(2*handshakesMax))
	frame, err := encodeMessages(nil, []*raftpb.Message{message(raftpb.MsgApp, 1, 2, 5)})
	require.NoError(t, err)
	_, err = first.Write(frame)
	require.NoError(t, err)
	require.Equal(t, uint64(5), wait(t, b.messages).GetIndex())

	// A newer connection of one kind ends the older one.
	require.NoError(t, stranger(t, b.addr).greet(good))
	ended(t, first)
}
