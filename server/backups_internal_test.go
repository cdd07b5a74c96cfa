package server

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// awaitBackup returns once a backup that began after the call is complete.
func awaitBackup(ctx context.Context, t *testing.T, m *server) {
	t.Helper()
	called := time.Now()
	until(ctx, t, "a backup was written", func() bool {
		since := time.Since(called)
		st := m.backups.Status()
		return st.Exists && st.Age < since
	})
}

// Guarantee of server: Backups.
func TestScheduledBackupsOutliveTheirMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		PassRevisionEpoch(t)
		ctx := boundedContext(t)
		cfg := Config{DataDir: t.TempDir(), Backups: Backups{Dir: filepath.Join(t.TempDir(), "backups"), Interval: backupIntervalMin, Keep: 1}}
		run := func(write bool) []string {
			m := soleMember(ctx, t, cfg)
			if write {
				require.NoError(t, putOn(ctx, m, "k", "v"))
			}
			awaitBackup(ctx, t, m)
			awaitBackup(ctx, t, m)
			require.NoError(t, m.Stop(ctx))
			files, err := filepath.Glob(filepath.Join(cfg.Backups.Dir, "*"))
			require.NoError(t, err)
			return files
		}
		first := run(true)
		good := run(false)
		require.Len(t, good, 1)
		require.NotEqual(t, first, good, "a restarted member continues its series")

		cfg.DataDir = t.TempDir() // the same settings and ids, and no data
		require.Len(t, run(false), 2)

		cfg.DataDir = t.TempDir()
		restored, err := Restore(RestoreConfig{Snapshot: good[0], DataDir: cfg.DataDir})
		require.NoError(t, err)
		require.Equal(t, 1, restored.Snapshot.Keys)
		all := run(false)
		require.Len(t, all, 3)
		require.Contains(t, all, good[0])
	})
}

func TestDoubtfulMemberWritesNoBackup(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		dir := t.TempDir()
		path := filepath.Join(dir, "backup.db")
		members := threeMembers(t)

		corruptCheckpoint(ctx, t, members[0])
		require.ErrorIs(t, members[0].writeBackup(ctx, path), checkpoint.ErrDamaged)
		until(ctx, t, "the alarm was raised", members[0].checker.Alarmed)
		require.NoError(t, members[1].writeBackup(ctx, path), "the alarm is another member's")
		require.NoError(t, os.Remove(path))

		noMajority := state.Alarm{Type: pb.AlarmType_CORRUPT}
		_, err := members[1].backend.Propose(ctx, noMajority.Raise())
		require.NoError(t, err)
		require.ErrorContains(t, members[1].writeBackup(ctx, path), "CORRUPT")

		members[0].Kill()
		members[2].Kill()
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		require.ErrorContains(t, members[1].writeBackup(short, path), "cannot confirm")
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

func TestStatusAndMetricsShowBackupsAndCertificates(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := boundedContext(t)
		authority := certtest.New(t)
		pair, dir := authority.Issue("member"), filepath.Join(t.TempDir(), "volume", "backups")
		m := soleMember(ctx, t, Config{
			DataDir: t.TempDir(), Backups: Backups{Dir: dir, Interval: backupIntervalMin},
			PeerTLS: TLS{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: authority.File()},
		})
		endpoint := m.listeners.client[0].Addr().String()
		c, err := client.New(client.Config{Endpoints: []string{endpoint}, Dialer: memnet.Dial})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()

		until(ctx, t, "a backup failed", func() bool { return m.backups.Status().Failures > 0 })
		status, err := c.Status(ctx, endpoint)
		require.NoError(t, err)
		require.Equal(t, backupIntervalMin, status.BackupInterval)
		require.Zero(t, status.LastBackup)
		require.Len(t, status.Certificates, 2)
		require.Equal(t, client.CertificateExpiry{Use: "members", NotAfter: pair.Certificate.Leaf.NotAfter.Local()}, status.Certificates[0])
		_, metrics := httpGet(t, ctx, m, "/metrics")
		require.Contains(t, metrics, "\nlatchkey_backup_age_seconds +Inf\n")
		require.Contains(t, metrics, `latchkey_certificate_end_seconds{for="members-ca"}`)

		began := time.Now()
		require.NoError(t, os.MkdirAll(dir, 0o700))
		awaitBackup(ctx, t, m)
		status, err = c.Status(ctx, endpoint)
		require.NoError(t, err)
		require.WithinRange(t, status.LastBackup, began, time.Now())
		_, metrics = httpGet(t, ctx, m, "/metrics")
		require.Regexp(t, `\nlatchkey_backup_age_seconds \d`, metrics)
	})
}
