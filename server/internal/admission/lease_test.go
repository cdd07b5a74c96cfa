package admission

import (
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The only lease that may exist is applied, and its hold released, just after a second grant has read the counts.
func TestGrantThatEndsDuringAnothersCheckIsCounted(t *testing.T) {
	m := state.New(state.Config{})
	afterRead := func() {}
	b := New(Config{Bytes: 8 << 20, Leases: 1, LeaseCounts: func() *state.LeaseCounts {
		defer afterRead()
		return m.LeaseCounts()
	}})
	first, ok := b.beginGrant(b.allClients)
	require.True(t, ok)

	var releasing sync.WaitGroup
	defer releasing.Wait()
	afterRead = func() {
		grant := state.Command{Kind: state.KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1, TTL: 60}}
		require.NoError(t, m.Apply(1, 1, []state.Command{grant})[0].Err)
		releasing.Go(first.Release)
		for range 1000 { // the release should block on the pool's lock, so it cannot be waited for
			runtime.Gosched()
		}
	}
	_, ok = b.beginGrant(b.allClients)
	require.False(t, ok)
}
