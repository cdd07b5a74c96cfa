package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// examiner collects findings. The worst condition stays.
type examiner struct {
	Examination
	l layout

	checkpoint   checkpoint.Examined
	checkpointOK bool
}

func (x *examiner) report(s Severity, part, format string, args ...any) {
	x.Findings = append(x.Findings, Finding{Severity: s, Part: part, Text: fmt.Sprintf(format, args...)})
}

// conclude sets a condition that ends the examination, with the reason.
func (x *examiner) conclude(c Condition, part, format string, args ...any) {
	x.Condition = c
	s := SeverityError
	if c == DirFresh || c == DirEtcd || c == DirInUse {
		s = SeverityOK
	}
	x.report(s, part, format, args...)
}

func (x *examiner) run() {
	entries, err := os.ReadDir(x.l.root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		x.conclude(DirFresh, "files", "%s does not exist", x.l.root)
		return
	case err != nil:
		x.conclude(DirUnreadable, "files", "%s", err)
		return
	}
	lock, err := shareDataDir(x.l)
	switch {
	case errors.Is(err, ErrDataDirInUse):
		holder := "a process"
		if pid := disk.LockHolder(x.l.lock()); pid > 0 {
			holder = fmt.Sprint("process ", pid)
		}
		x.conclude(DirInUse, "lock", "%s has the directory open", holder)
		return
	case err != nil:
		x.conclude(DirUnreadable, "lock", "%s", err)
		return
	}
	defer lock.Close()
	x.report(SeverityOK, "lock", "no process has the directory open")
	if x.restoredByEtcdutl() || !x.member(entries) {
		return
	}
	for _, dir := range x.l.nested() {
		x.report(SeverityWarning, "files", "%s is another data directory: %s", dir, nestedAdvice)
	}
	if exists(x.l.refusedMarker()) {
		x.report(SeverityWarning, "files", "force-new-cluster was refused, and stays so: %s", x.l.refusedAdvice())
	}
	x.space()
	x.permissions()
	x.examineCheckpoint()
	x.examineIdentity()
	x.examineWAL()
	x.examineMembership()
}

func (x *examiner) examineIdentity() {
	switch r, err := readIdentity(x.l); {
	case errors.Is(err, ErrDamagedDataDir):
		x.conclude(DirDamaged, "checkpoint", "%s", err)
	case err != nil:
		x.conclude(DirUnreadable, "checkpoint", "%s", err)
	case r.ID != 0:
		x.report(SeverityOK, "checkpoint", "the cluster's identity is %s", r.ID)
	}
}

// examineMembership reports a member that cannot start because it has lost data or was removed.
func (x *examiner) examineMembership() {
	if x.Condition != DirHealthy {
		return
	}
	removed := checkMarker(x.l.removedMarker(), ErrRemoved)
	if err := checkMarker(x.l.lostMarker(), ErrDataLost); err != nil {
		x.conclude(DirDamaged, "together", "%s", err)
		x.Advice = adviceReplace
	} else if removed != nil || x.checkpoint.Removed {
		x.conclude(DirForeign, "together", "%s", cmp.Or(removed, ErrRemoved))
		x.Advice = "Add the member again with \"latchkey member add\", and start it with an empty data-dir."
	}
}

// restoredByEtcdutl examines a directory that the first start converts, and reports whether it is one.
func (x *examiner) restoredByEtcdutl() bool {
	dir := x.l.member()
	if !exists(dir) {
		dir = x.l.converting()
	}
	cluster, err := readEtcdutlWAL(dir)
	if err != nil {
		return false
	}
	info, err := ReadSnapshot(filepath.Join(dir, "snap", "db"), false)
	if err != nil {
		x.conclude(DirDamaged, "checkpoint", "%s", err)
		return true
	}
	x.Members, x.Revision = len(cluster.Members), info.Revision
	x.report(SeverityOK, "files", "etcdutl has restored %d keys here for member %s; the first start converts the directory", info.Keys, cluster.Self.Name)
	return true
}

// member reports whether the directory holds a Latchkey member.
func (x *examiner) member(entries []os.DirEntry) bool {
	if exists(x.l.member()) {
		return x.layout()
	}
	if exists(x.l.staging()) {
		x.report(SeverityOK, "files", "%s is left from an interrupted start or restore; the next one removes it", filepath.Base(x.l.staging()))
	}
	if remains := x.l.restoreRemains(); remains != "" {
		x.report(SeverityWarning, "files", "%s is left from a restore that has not finished, so no cluster is founded here", filepath.Base(remains))
		x.Advice = fmt.Sprintf("Repeat the restore, or delete %s to start without data.", remains)
	}
	if exists(x.l.filesLostMarker()) {
		x.report(SeverityWarning, "files", "the member's files were deleted or moved while it ran, so no cluster is founded here")
		x.Advice = "Either " + x.l.filesLostAdvice() + "."
	}
	if others := x.l.unrelated(entries); len(others) > 0 {
		x.conclude(DirForeign, "files", "the directory holds no member, but other files: %s", firstNames(others))
	} else {
		x.conclude(DirFresh, "files", "the directory holds no member")
	}
	return false
}

// firstNames lists up to three names.
func firstNames(names []string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:3], ", "), len(names)-3)
	}
	return strings.Join(names, ", ")
}

// layout reports whether the member is Latchkey's; etcd uses the same directory names.
func (x *examiner) layout() bool {
	names := func(dir string) (list []string) {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			x.conclude(DirUnreadable, "files", "%s", err)
		}
		for _, e := range entries {
			list = append(list, e.Name())
		}
		return list
	}
	etcd, torn := 0, 0
	for _, name := range names(x.l.wal()) {
		switch {
		case strings.HasSuffix(name, ".wal") && strings.Contains(name, "-"):
			etcd++
		case strings.Contains(name, ".torn-"):
			torn++
		}
	}
	for _, name := range names(x.l.snap()) {
		if strings.HasSuffix(name, ".snap") {
			etcd++
		}
	}
	if x.Condition == DirUnreadable {
		return false
	}
	if etcd > 0 {
		x.conclude(DirEtcd, "files", "the directory holds etcd's WAL")
		return false
	}
	if torn > 0 {
		x.report(SeverityOK, "files", "%d saved copies of WAL writes that earlier crashes interrupted", torn)
	}
	return true
}

func (x *examiner) examineCheckpoint() {
	var err error
	x.checkpoint, err = checkpoint.Examine(x.l.db())
	e := x.checkpoint
	x.ClusterID, x.MemberID, x.Members = e.ClusterID, e.MemberID, e.Members
	x.Revision, x.CheckpointIndex = e.Revision, e.Index
	switch {
	case err == nil:
		x.checkpointOK = true
		x.report(SeverityOK, "checkpoint", "intact: %d keys and %d leases at revision %d, index %d; member %x of cluster %x, cluster size %d",
			e.Keys, e.Leases, e.Revision, e.Index, e.MemberID, e.ClusterID, e.Members)
	case errors.Is(err, checkpoint.ErrInUse):
		x.conclude(DirInUse, "checkpoint", "%s", err)
	case errors.Is(err, fs.ErrNotExist):
		x.conclude(DirDamaged, "checkpoint", "%s is missing", x.l.db())
	case errors.Is(err, checkpoint.ErrDamaged):
		x.conclude(DirDamaged, "checkpoint", "%s", err)
	case errors.Is(err, checkpoint.ErrForeign) && isEtcdDatabase(x.l.db()):
		x.conclude(DirEtcd, "checkpoint", "%s is an etcd database", x.l.db())
	case errors.Is(err, checkpoint.ErrForeign):
		x.conclude(DirForeign, "checkpoint", "%s", err)
	default:
		x.conclude(DirUnreadable, "checkpoint", "%s", err)
	}
}

// Examine reports the condition of a data directory without changing it. It holds a shared lock meanwhile, and takes as
// much time and memory as a start.
func Examine(dataDir string) Examination {
	x := &examiner{l: layout{root: dataDir}, Examination: Examination{DataDir: dataDir, Condition: DirHealthy}}
	x.run()
	x.advise()
	return x.Examination
}
