//go:build integration

package peer

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
)

// A peer that reads nothing for a while, behind tiny buffers: Send never waits, what it could not write arrives in order
// when the peer reads again, nothing is lost, and then Send writes by itself again.
func TestSlowReader(t *testing.T) {
	for _, secure := range []bool{false, true} {
		gate := make(chan struct{})
		withTiny := withListener(tiny)
		options := []nodeOption{withTiny, withHandler(func(r *recorder) { r.onMessage = func(*raftpb.Message) { <-gate } })}
		var a, b *node
		if secure {
			s := withSecure(t)
			a, b = start(t, 1, "", s), start(t, 2, "", append(options, s)...)
			a.url[0], b.url[0] = "https://"+a.addr, "https://"+b.addr
			join(t, a, b)
		} else {
			a, b = pair(t, options...)
		}
		s := (*a.peers.Load())[2].bulk
		require.NoError(t, s.conn.Conn.(*net.TCPConn).SetWriteBuffer(tinyBuffer))
		const count = 1000
		held := false
		for i := range uint64(count) {
			size := 100 + i*i%3000
			if i%100 == 99 {
				size = directBytesMax + 1
			}
			a.Send([]*raftpb.Message{message(raftpb.MsgApp, 1, 2, i, make([]byte, size))})
			busy, err := s.begin()
			require.NoError(t, err)
			held = held || busy
		}
		require.True(t, held, "everything fitted")
		close(gate)
		for i := range uint64(count) {
			require.Equal(t, i, wait(t, b.messages).GetIndex())
		}
		require.Zero(t, a.Stats().Dropped)
		require.Less(t, a.Stats().FramesSent, uint64(count), "what waits is sent together")
		// The last one has arrived, so the sender is about to find that nothing waits.
		for i := uint64(0); ; i++ {
			a.Send([]*raftpb.Message{message(raftpb.MsgApp, 1, 2, i, []byte("x"))})
			require.Equal(t, i, wait(t, b.messages).GetIndex())
			if busy, _ := s.begin(); !busy {
				break
			}
		}
		a.stop()
		b.stop()
	}
}
