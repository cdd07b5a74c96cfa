package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/backup"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Backups configures the snapshots that a member writes by itself. Its zero value writes none.
//
// The files are named NAME-TIME-OWNER-NUMBER.db, where OWNER stands for the member and its cluster's identity. Among the
// files of one owner, the highest NUMBER is the newest, even if the clock has jumped. A snapshot is verified before it
// gets its name.
//
// A member writes its first backup once it has joined. When a backup fails, the member logs "backup failed", keeps the
// old files, and retries every minute. A backup fails in these cases:
//   - The directory is missing or full. On the data directory's file system, backups leave 64 MiB free.
//   - The member has no quorum, or its data is corrupt. So stale or corrupt data never replaces a good backup.
type Backups struct {
	// Dir takes the *.db files. The member creates it at its start, but not its parents. Members may share it: each deletes only its own
	// files, and none that were written before a restore or a forced start.
	Dir string
	// Interval is the time between two backups, at least 100ms. Default one hour.
	Interval time.Duration
	// Keep is how many of its newest backups the member keeps. Default 24.
	Keep int
}

const (
	defaultBackupInterval = time.Hour
	backupIntervalMin     = 100 * time.Millisecond
	defaultBackupKeep     = 24
)

func (b Backups) withDefaults() Backups {
	if b.Dir != "" {
		b.Interval, b.Keep = cmp.Or(b.Interval, defaultBackupInterval), cmp.Or(b.Keep, defaultBackupKeep)
	}
	return b
}

func (b Backups) validate() error {
	switch {
	case b == Backups{}:
		return nil
	case b.Dir == "" && b.Interval != 0:
		return errors.New("backup-interval is set without backup-dir")
	case b.Dir == "":
		return errors.New("backup-keep is set without backup-dir")
	case b.Interval < backupIntervalMin:
		return fmt.Errorf("backup-interval %s is below %s", b.Interval, backupIntervalMin)
	case b.Keep < 0:
		return fmt.Errorf("backup-keep %d must be at least 1", b.Keep)
	}
	return nil
}

// newBackups returns nil if no backups are configured.
func (s *server) newBackups() *backup.Scheduler {
	b := s.cfg.Backups
	if b.Dir == "" {
		return nil
	}
	return backup.New(backup.Config{
		Dir: b.Dir, Interval: b.Interval, Keep: b.Keep, Name: s.cfg.Name, Owner: s.backupOwner,
		Write: s.writeBackup, Ready: s.ready, Now: s.cfg.now, Logger: s.log,
	})
}

// backupOwner includes the cluster's identity: etcd's ids are the same for an emptied member with the same settings.
func (s *server) backupOwner() uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %x %x", s.identity.ClusterID, s.identity.MemberID, uint64(s.dir.Guard.Record().ID)))
	return binary.BigEndian.Uint64(sum[:])
}

// writeBackup writes a snapshot with all that the cluster had acknowledged before the call. A member that is cut off or
// whose data is in doubt writes none, since each new backup displaces an old one.
func (s *server) writeBackup(ctx context.Context, path string) error {
	if err := s.confirmCurrent(ctx); err != nil {
		return err
	}
	if err := s.checkpointer.Save(ctx); err != nil {
		return err
	}
	return s.dir.WriteBackup(ctx, path)
}

// confirmCurrent returns nil once the member has all that the cluster had acknowledged before the call, unless its data is
// in doubt.
func (s *server) confirmCurrent(ctx context.Context) error {
	if err := s.node.Confirm(ctx); err != nil {
		return fmt.Errorf("the member cannot confirm that its data is current: %w", err)
	}
	if slices.ContainsFunc(s.alarms.List(), func(a state.Alarm) bool { return a.Type == pb.AlarmType_CORRUPT && a.Affects(s.ID()) }) {
		return errors.New("a CORRUPT alarm puts this member's data in doubt")
	}
	return nil
}
