package server

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// All founders crash at one sync of the founding. Any majority then completes it, under the identity that one of the
// three may have stored, and the last founder joins.
func TestFoundingSurvivesACrashAtEverySync(t *testing.T) {
	t.Parallel()
	atEveryFoundingSync(t, func(t *testing.T, syncs, first int) bool {
		configs := threeFounders(t)
		stored, complete := crashFounding(t, configs, syncs)
		for _, m := range resumeFounding(t, configs, first) {
			stored = append(stored, m.cluster.Identity())
		}
		for _, id := range stored {
			require.NotEmpty(t, id, "a member serves without an identity")
			require.Equal(t, stored[0], id)
		}
		return complete
	})
}

// A restored cluster that served below the clock would repeat the fencing tokens of its predecessor.
func TestRestoredFoundersReachTheClockAfterACrashAtEverySync(t *testing.T) {
	t.Parallel()
	ctx := boundedContext(t)
	dir := t.TempDir()
	old := soleMember(ctx, t, Config{DataDir: dir})
	require.NoError(t, putOn(ctx, old, "k", "v"))
	require.NoError(t, old.Stop(ctx))
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	_, err := Backup(dir, snapshot)
	require.NoError(t, err)

	atEveryFoundingSync(t, func(t *testing.T, syncs, first int) bool {
		PassRevisionEpoch(t)
		clock := datadir.ClockRevision(0, time.Now())
		configs := threeFounders(t)
		for _, c := range configs {
			_, err := Restore(RestoreConfig{Snapshot: snapshot, Name: c.Name, DataDir: c.DataDir, InitialCluster: c.InitialCluster})
			require.NoError(t, err)
		}
		_, complete := crashFounding(t, configs, syncs)
		for _, m := range resumeFounding(t, configs, first) {
			require.GreaterOrEqual(t, m.store.Revision(), clock)
		}
		return complete
	})
}

// atEveryFoundingSync calls f in a bubble with 0, 1 and more syncs, until it reports a complete founding. first selects
// the founders that return first.
func atEveryFoundingSync(t *testing.T, f func(t *testing.T, syncs, first int) (complete bool)) {
	for round := range testrun.Size(1, 3) {
		complete := false
		for syncs := 0; !complete && !t.Failed(); syncs++ {
			require.Less(t, syncs, 100, "no founding is complete")
			t.Run(fmt.Sprint(syncs, " syncs"), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { complete = f(t, syncs, syncs+round) })
			})
		}
	}
}

func threeFounders(t *testing.T) []Config {
	configs := make([]Config, 3)
	var initial []string
	for i := range configs {
		configs[i] = Config{Name: fmt.Sprint("m", i), DataDir: t.TempDir(), Sockets: NewSockets(t)}
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i, configs[i].Sockets.Peer.Addr()))
	}
	for i := range configs {
		configs[i].InitialCluster = strings.Join(initial, ",")
	}
	return configs
}

// crashFounding allows the founders so many syncs of their WALs in all. It returns the identities that they have stored, and
// whether the syncs have sufficed.
func crashFounding(t *testing.T, configs []Config, syncs int) (stored []string, complete bool) {
	var used atomic.Int64
	var members []*server
	for _, cfg := range configs {
		var started atomic.Bool
		cfg.files = syncFiles{disk.OS(), func() error {
			if started.Load() && used.Add(1) > int64(syncs) {
				return errors.New("injected")
			}
			return nil
		}}
		members = append(members, startQuiet(t.Context(), t, cfg))
		started.Store(true)
	}
	Elapse(t, 3*time.Second)
	complete = used.Load() <= int64(syncs)
	for _, m := range members {
		m.Kill()
		if id := m.cluster.Identity(); id != "" {
			stored = append(stored, id)
		}
	}
	return stored, complete
}

// resumeFounding starts two founders, and the third once they serve.
func resumeFounding(t *testing.T, configs []Config, first int) (members []*server) {
	for i := range configs {
		cfg := configs[(first+i)%len(configs)]
		cfg.Sockets = ListenAgain(t, cfg.Sockets)
		members = append(members, startQuiet(t.Context(), t, cfg))
		if len(members) < 2 {
			continue
		}
		for _, m := range members {
			select {
			case <-m.Ready():
			case <-time.After(time.Minute):
				t.Fatalf("%s is not ready with %d founders: %v", m.cfg.Name, len(members), m.Err())
			}
		}
	}
	return members
}
