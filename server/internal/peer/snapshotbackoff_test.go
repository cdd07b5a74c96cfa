//go:build !integration

package peer

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// This needs virtual time, and with the tag integration the nodes use TCP.
func TestFailingSnapshotBacksOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		sender, receiver, _ := snapshotPair(t, newBlob(1000))
		var hasRoom atomic.Bool
		receiver.onSnapshot = func(_ uint64, _ *raftpb.Message, r io.Reader) error {
			if !hasRoom.Load() {
				return errors.New("disk is full")
			}
			_, err := io.Copy(io.Discard, r)
			return err
		}
		join(t, sender, receiver)
		transfer := func() time.Duration {
			began := time.Now()
			sender.Send([]*raftpb.Message{snapshotMessage(1, 2, 1)})
			require.Equal(t, hasRoom.Load(), <-sender.sent)
			return time.Since(began)
		}
		for range 2 {
			hasRoom.Store(true)
			require.Zero(t, transfer())
			hasRoom.Store(false)
			require.Zero(t, transfer(), "a single failure is repeated at once")
			for _, most := range []float64{1, 2, 4, 8, 16, 32, 60, 60} {
				require.InDelta(t, most*3/4, transfer().Seconds(), most/4)
			}
		}

		sender.Send([]*raftpb.Message{snapshotMessage(1, 2, 1)})
		time.Sleep(time.Second)
		receiver.stop()
		restarted := time.Now()
		start(t, 2, receiver.addr).SetPeers(map[uint64][]string{1: nil})
		require.False(t, <-sender.sent)
		require.Less(t, time.Since(restarted), 3*time.Second, "a restart ends the pause")
	})
}

func TestSnapshotPauseEndsWhenWritesDoNotCommit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var stalled atomic.Bool
		sender, receiver, _ := snapshotPair(t, newBlob(1000))
		sender.cfg.CheckCommits = func(context.Context) error {
			if stalled.Load() {
				return errors.New("no write was committed")
			}
			return nil
		}
		receiver.onSnapshot = func(uint64, *raftpb.Message, io.Reader) error { return errors.New("disk is full") }
		join(t, sender, receiver)
		for range 8 {
			sender.Send([]*raftpb.Message{snapshotMessage(1, 2, 1)})
			require.False(t, <-sender.sent)
		}

		sender.Send([]*raftpb.Message{snapshotMessage(1, 2, 1)})
		time.Sleep(10 * time.Second)
		require.Empty(t, sender.sent)
		stalled.Store(true)
		began := time.Now()
		require.False(t, <-sender.sent)
		require.LessOrEqual(t, time.Since(began), time.Second)

		began = time.Now()
		sender.Send([]*raftpb.Message{snapshotMessage(1, 2, 1)})
		require.False(t, <-sender.sent)
		require.Equal(t, sender.timing.pulse, time.Since(began), "later transfers still pause")
	})
}
