package checkpoint

import (
	"fmt"
	"math"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Every key is written and deleted, and further compactions follow while the first is removed. No crash brings a key back.
func TestCrashBetweenRemovals(t *testing.T) {
	s := create(t, 1)
	m := reload(t, s, 0)
	fill(t, s, m, "k", 2*removalsMax+100, 0)
	drop(m, "k")
	crashes := 0
	for more := true; more; crashes++ {
		require.NoError(t, s.Save(m.TakeChanges(), nil))
		more = s.Removing(math.MaxInt64)
		content, err := os.ReadFile(s.path)
		require.NoError(t, err)
		require.Equal(t, m.Digest(), digestOf(t, image(t, content)))
		meta := rows(t, s)["meta"]
		require.Equal(t, more, meta[string(scheduledKey)] != meta[string(finishedKey)])
		applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k9999")}})
		drop(m, "k")
	}
	require.GreaterOrEqual(t, crashes, 3)
	require.Len(t, rows(t, s)["key"], 1)
}

// Small and large rows alternate, so removing a small one writes a large one again.
func TestRemovalsAreLimitedInBytes(t *testing.T) {
	const pairs, valueBytes = 160, touchedBytesMax / 128
	prefixes := []string{"large", "small"}
	for _, prefix := range testrun.Size(prefixes[:1], prefixes, prefixes) {
		t.Run(prefix, func(t *testing.T) {
			s := create(t, 1)
			m := reload(t, s, 0)
			for i := range pairs {
				applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: fmt.Append(nil, "large", i), Value: make([]byte, valueBytes)}})
				applyNext(m, state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: fmt.Append(nil, "small", i)}})
			}
			applyNext(m, state.Command{Kind: state.KindDeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "z")}})
			require.NoError(t, s.Save(m.TakeChanges(), nil))
			drop(m, prefix)
			saves := 0
			for more := true; more; saves++ {
				require.NoError(t, s.Save(m.TakeChanges(), nil))
				require.Less(t, s.file.db.Stats().PendingPageN*pageBytes, touchedBytesMax, "freed by the last transaction")
				more = s.Removing(m.CompactRevision())
			}
			require.Greater(t, saves, 1)
			require.Len(t, rows(t, s)["key"], pairs+1)
		})
	}
}

// removing returns a store that has more versions left to remove than two transactions take.
func removing(t *testing.T) (*Store, *state.Machine) {
	s := create(t, 1)
	m := reload(t, s, 0)
	fill(t, s, m, "k", 3*removalsMax, 0)
	drop(m, "k")
	require.NoError(t, s.Save(m.TakeChanges(), nil))
	require.True(t, s.Removing(m.CompactRevision()))
	require.False(t, s.Removing(m.CompactRevision()-1))
	return s, m
}

func TestRemovalsKeepPaceWithWrites(t *testing.T) {
	s, m := removing(t)
	fill(t, s, m, "other", 4*removalsMax, 100)
	require.False(t, s.Removing(math.MaxInt64))
}

func TestInstallEndsRemovals(t *testing.T) {
	s, _ := removing(t)
	leader := create(t, 2)
	ahead := reload(t, leader, 0)
	ahead.Apply(1<<20, 1, nil)
	rewrite(t, leader, ahead, 1)
	require.NoError(t, s.Install(receive(t, leader, s)))
	require.False(t, s.Removing(math.MaxInt64))
}
