package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// examineWAL reads the WAL, and compares it with the checkpoint if that is intact.
func (x *examiner) examineWAL() {
	if x.Condition == DirEtcd || x.Condition == DirInUse {
		return
	}
	log, err := wal.Inspect(wal.Config{FS: disk.ReadOnly(), Dir: x.l.wal()})
	var damage *wal.DamageError
	switch {
	case err == nil:
	case errors.As(err, &damage):
		x.Condition = DirDamaged
		x.Findings = append(x.Findings, Finding{
			Severity: SeverityError, Part: "log", Text: damage.Error(), File: damage.File, Offset: damage.Offset,
		})
		return
	case errors.Is(err, wal.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		x.conclude(DirDamaged, "log", "%s holds no WAL", x.l.wal())
		return
	case errors.Is(err, wal.ErrForeign), errors.Is(err, wal.ErrVersion):
		x.conclude(DirForeign, "log", "%s", err)
		return
	default:
		x.conclude(DirUnreadable, "log", "%s", err)
		return
	}
	x.LastIndex = log.Base.Index + uint64(len(log.Entries))
	ended := "not closed cleanly"
	if log.Clean {
		ended = "closed cleanly"
	}
	x.report(SeverityOK, "log", "intact: %d segments, entries %d to %d, %s", log.Segments, log.Base.Index+1, x.LastIndex, ended)
	if log.Torn != nil {
		x.report(SeverityOK, "log", "%s ends in an incomplete write of %d bytes at offset %d; it was never acknowledged, and the next start discards it",
			log.Torn.File, log.Torn.Bytes, log.Torn.Offset)
	}
	for _, e := range log.Entries {
		if _, err := decodeEntry(e); err != nil {
			x.conclude(DirDamaged, "log", "%s", err)
			break
		}
	}
	if x.checkpointOK {
		x.compare(log)
	}
}

// compare checks that the WAL continues the checkpoint, as a start does.
func (x *examiner) compare(log wal.Inspection) {
	meta := x.checkpoint.Meta
	rec := recoveredLog(meta, log.Recovery)
	switch id := (wal.Identity{ClusterID: meta.ClusterID, MemberID: meta.MemberID}); {
	case log.Identity != id:
		x.conclude(DirForeign, "together", "the checkpoint belongs to member %x of cluster %x, but the WAL to member %x of cluster %x",
			id.MemberID, id.ClusterID, log.Identity.MemberID, log.Identity.ClusterID)
	case log.Base.Index > meta.Index:
		x.conclude(DirDamaged, "together", "entries %d to %d are missing between the checkpoint and the WAL", meta.Index+1, log.Base.Index)
	case !rec.Continues():
		x.report(SeverityOK, "together", "the checkpoint came from the leader and is ahead of the WAL, which the next start resets")
	case log.HardState.GetCommit() > x.LastIndex:
		x.conclude(DirDamaged, "together", "the WAL ends at entry %d, but %d was committed", x.LastIndex, log.HardState.GetCommit())
	default:
		x.report(SeverityOK, "together", "the WAL continues the checkpoint; a start replays up to %d entries", x.LastIndex-meta.Index)
	}
	if x.Condition == DirHealthy {
		term, index := lastEntry(rec)
		x.report(SeverityOK, "together", "the last entry has term %d and index %d; of several members, the one with the highest term, "+
			"and then the highest index, has the newest data", term, index)
	}
}

// lastEntry returns where a member's history ends. The index alone does not rank members: a deposed leader may have the
// longest log, and lack what its successor has committed.
func lastEntry(rec replica.Recovered) (term, index uint64) {
	if !rec.Continues() || len(rec.Entries) == 0 {
		return rec.Snapshot.Term, rec.Snapshot.Index
	}
	last := rec.Entries[len(rec.Entries)-1]
	return last.GetTerm(), last.GetIndex()
}

// spaceWarnBytes is the free space needed besides another copy of the checkpoint: some WAL segments, and the
// checkpoint's growth.
const spaceWarnBytes = 256 << 20

func (x *examiner) space() {
	free, err := disk.FreeBytes(x.l.root)
	if err != nil {
		x.report(SeverityWarning, "disk", "free space is unknown: %s", err)
		return
	}
	need := int64(spaceWarnBytes)
	if info, err := os.Stat(x.l.db()); err == nil {
		need += info.Size()
	}
	if free < need {
		x.report(SeverityWarning, "disk", "%d MiB are free, less than the %d MiB that a member should have", free>>20, need>>20)
		return
	}
	x.report(SeverityOK, "disk", "%d MiB are free", free>>20)
}

// permissions checks that this user can write and that other users
// cannot read: values may be secrets.
func (x *examiner) permissions() {
	bad := false
	for _, path := range []string{x.l.root, x.l.member(), x.l.wal(), x.l.snap(), x.l.db()} {
		if err := disk.CheckAccess(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			x.report(SeverityWarning, "permissions", "this user cannot write to %s; the member's user must be able to", path)
			bad = true
		}
	}
	if info, err := os.Stat(x.l.db()); err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 && letsOthersIn(x.l) {
		x.report(SeverityWarning, "permissions", "other users can read %s", x.l.db())
		bad = true
	}
	if !bad {
		x.report(SeverityOK, "permissions", "this user can write, and other users cannot read")
	}
}

// letsOthersIn reports whether other users can traverse the directories.
func letsOthersIn(l layout) bool {
	for _, dir := range []string{l.root, l.member(), l.snap()} {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm()&0o011 == 0 {
			return false
		}
	}
	return true
}

// advise sets the advice for the condition.
func (x *examiner) advise() {
	if x.Advice != "" {
		return
	}
	db := x.l.db()
	switch x.Condition {
	case DirFresh:
		x.Advice = "Start a member with this directory, or restore a snapshot into it with \"latchkey snapshot restore\"."
	case DirHealthy:
		x.Advice = "Start the member: its data is intact."
		for _, f := range x.Findings {
			if f.Severity == SeverityWarning {
				x.Advice = "The data is intact: fix the warnings, then start the member."
			}
		}
	case DirInUse:
		x.Advice = "Check the running member with \"latchkey status\", or stop it and examine the directory again."
	case DirEtcd:
		x.Advice = fmt.Sprintf("To move to latchkey, save a snapshot of the running etcd with \"latchkey snapshot save\" and restore it into another directory; "+
			"if etcd no longer starts, restore %s with --skip-hash-check, which loses the writes that are only in etcd's WAL.", db)
	case DirForeign:
		x.Advice = "Choose another data-dir, or restore the files that this member wrote; never mix the files of two members."
	case DirUnreadable:
		x.Advice = "Run this as the member's user, and fix the error above."
	case DirDamaged:
		x.Advice = x.adviseDamaged()
	}
}

const adviceReplace = "Keep the directory for diagnosis, run \"latchkey member replace\" for this member, and start it with an empty one."

func (x *examiner) adviseDamaged() string {
	switch {
	case x.Members > 1:
		return adviceReplace
	case x.checkpointOK:
		return fmt.Sprintf("Keep the directory for diagnosis, and restore your newest snapshot, or %s with \"latchkey snapshot restore --skip-hash-check\", "+
			"which has everything up to revision %d.", x.l.db(), x.Revision)
	default:
		return "Keep the directory for diagnosis; if the cluster has other members, run \"latchkey member replace\" for this one and start it with an empty directory, else restore your newest snapshot."
	}
}
