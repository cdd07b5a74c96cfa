package cli

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// requireSavedOnlyIfStale checks that the shell's member yields a snapshot only with --stale.
func requireSavedOnlyIfStale(t *testing.T, sh *shell, reason string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "nightly.db")
	require.NoError(t, os.WriteFile(file, []byte("last night"), 0o600))
	began := time.Now()
	code, _, errOut := sh.run("", "snapshot", "save", file, "--timeout=1h")
	require.Equal(t, cmdutil.ExitError, code, errOut)
	require.Less(t, time.Since(began), 15*time.Second)
	require.Contains(t, errOut, reason)
	require.Contains(t, errOut, "pass --stale")
	require.NoFileExists(t, file+".part")
	kept, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, "last night", string(kept))

	code, _, errOut = sh.run("", "snapshot", "save", file, "--stale")
	require.Equal(t, cmdutil.ExitOK, code, errOut)
	sh.must("", "snapshot", "status", file)
}

func requireNoStream(t *testing.T, sh *shell) {
	t.Helper()
	code, out, errOut := sh.run("", "snapshot", "save", "-")
	require.Equal(t, cmdutil.ExitError, code, errOut)
	require.Empty(t, out)
	require.Contains(t, errOut, "pass --stale")
}

func TestSnapshotNeedsAQuorum(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t)
		sh := &shell{t, c.Endpoints()[0]}
		sh.must("", "put", "k", "v")
		c.Kill(1)
		c.Kill(2)
		requireSavedOnlyIfStale(t, sh, "serves no linearizable read")
		requireNoStream(t, sh)

		c.Stop(0)
		c.Restart(0)
		requireSavedOnlyIfStale(t, sh, "serves no linearizable read")
	})
}

func TestSnapshotOfALearnerMayBeStale(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t)
		learner := c.Add(true)
		requireSavedOnlyIfStale(t, &shell{t, c.Endpoints()[learner]}, "is a learner")
	})
}

func TestSnapshotUnderAnAlarm(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t)
		sh := &shell{t, c.Endpoints()[0]}
		raiseAlarm(t, sh.endpoints, pb.AlarmType_NOSPACE)
		sh.must("", "snapshot", "save", "-")
		raiseAlarm(t, sh.endpoints, pb.AlarmType_CORRUPT)
		requireSavedOnlyIfStale(t, sh, "might lack acknowledged writes")
		requireNoStream(t, sh)
	})
}

// etcd serves reads and snapshots under a CORRUPT alarm, and shows the alarm in its status.
func TestSnapshotOfEtcdUnderAnAlarm(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		data := []byte(newShell(t).must("", "snapshot", "save", "-"))
		full := serveFake(t, &fakeMaintenance{data: data, alarms: []string{"memberID:1 alarm:NOSPACE "}})
		full.must("", "snapshot", "save", "-")
		corrupt := serveFake(t, &fakeMaintenance{data: data, alarms: []string{"memberID:1 alarm:CORRUPT "}})
		requireSavedOnlyIfStale(t, corrupt, "CORRUPT alarm")
		requireNoStream(t, corrupt)
	})
}

func TestMemberRefusesACurrentSnapshotUnderACorruptAlarm(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		var cluster atomic.Pointer[servertest.Cluster]
		c := servertest.One(t, beforeCalls(func(_ context.Context, method string) {
			if method == "Snapshot" {
				raiseAlarm(t, cluster.Load().Endpoints()[0], pb.AlarmType_CORRUPT)
			}
		}))
		cluster.Store(c)
		requireNoStream(t, &shell{t, c.Endpoints()[0]})
	})
}

// Behind a proxy, the member that serves the snapshot need not be the one that has served the read.
func TestMemberConfirmsItsOwnSnapshot(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		var cluster atomic.Pointer[servertest.Cluster]
		c := servertest.Three(t, beforeCalls(func(_ context.Context, method string) {
			if method == "Snapshot" {
				cluster.Load().Kill(1)
				cluster.Load().Kill(2)
			}
		}))
		cluster.Store(c)
		requireNoStream(t, &shell{t, c.Endpoints()[0]})
	})
}

func TestSnapshotBehindTheReadIsRefused(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		old := newShell(t).must("", "snapshot", "save", "-")
		proxy := serveFake(t, &fakeMaintenance{data: []byte(old), revision: 2})
		requireSavedOnlyIfStale(t, proxy, "it has revision 1, and the cluster had reached 2")
	})
}

func TestLeftoverPartDoesNotReachTheOldSnapshot(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "nightly.db")
		newShell(t).must("", "snapshot", "save", file)
		require.NoError(t, os.Link(file, file+".part"))
		sh := serveSnapshot(t, nil)
		code, _, errOut := sh.run("", "snapshot", "save", file)
		require.Equal(t, cmdutil.ExitError, code, errOut)
		sh.must("", "snapshot", "status", file)
	})
}
