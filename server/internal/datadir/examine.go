package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/etcddir"
)

// examiner collects findings. The worst condition stays.
type examiner struct {
	Examination
	l layout

	checkpoint   checkpoint.Examined
	checkpointOK bool
	logOK        bool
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
		x.inUse()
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
	x.space()
	x.permissions()
	x.examineCheckpoint()
	x.examineLog()
	x.examineStanding()
}

// examineStanding reports what the member has learnt about itself that keeps it from starting.
func (x *examiner) examineStanding() {
	if x.Condition != DirHealthy {
		return
	}
	if err := checkLostMarker(x.l); err != nil {
		x.conclude(DirDamaged, "together", "%s", err)
	} else if x.checkpoint.Removed {
		x.conclude(DirForeign, "together", "%s", ErrRemoved)
		x.Advice = "Add the member again with \"latchkey member add\", and start it with an empty data-dir."
	}
}

// restoredByEtcdutl examines a directory that the first start converts, and reports whether it is one.
func (x *examiner) restoredByEtcdutl() bool {
	dir := x.l.member()
	if !exists(dir) {
		dir = x.l.converting()
	}
	cluster, err := etcddir.Read(dir)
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

func (x *examiner) inUse() {
	if pid := disk.LockHolder(x.l.lock()); pid > 0 {
		x.conclude(DirInUse, "lock", "process %d has the directory open", pid)
		return
	}
	x.conclude(DirInUse, "lock", "a process has the directory open")
}

// member says whether there are files of one of our members to look at.
func (x *examiner) member(entries []os.DirEntry) bool {
	var others []string
	for _, e := range entries {
		switch e.Name() {
		case "member":
			return x.layout()
		case filepath.Base(x.l.staging()):
			x.report(SeverityOK, "files", "%s is of a start or a restore that did not finish; the next one removes it", e.Name())
		case filepath.Base(x.l.lock()), "lost+found":
		default:
			others = append(others, e.Name())
		}
	}
	if len(others) > 0 {
		x.conclude(DirForeign, "files", "there is no member in it, but %s", firstNames(others))
		return false
	}
	x.conclude(DirFresh, "files", "there is no member in it")
	return false
}

// firstNames names some files.
func firstNames(names []string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:3], ", "), len(names)-3)
	}
	return strings.Join(names, ", ")
}

// layout tells our member from etcd's, whose files have the same directories.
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
	etcd, temps, torn := 0, 0, 0
	for _, name := range names(x.l.wal()) {
		switch {
		case strings.HasSuffix(name, ".wal") && strings.Contains(name, "-"):
			etcd++
		case strings.Contains(name, ".torn-"):
			torn++
		}
	}
	for _, name := range names(x.l.snap()) {
		switch {
		case strings.HasSuffix(name, ".snap"):
			etcd++
		case strings.HasSuffix(name, ".tmp"):
			temps++
		}
	}
	if x.Condition == DirUnreadable {
		return false
	}
	if etcd > 0 {
		x.conclude(DirEtcd, "files", "etcd has written its log here")
		return false
	}
	if temps > 0 {
		x.report(SeverityOK, "files", "%d files of a checkpoint that did not arrive; the next start removes them", temps)
	}
	if torn > 0 {
		x.report(SeverityOK, "files", "%d copies of what earlier crashes cut off the log", torn)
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
		x.report(SeverityOK, "checkpoint", "whole: %d keys and %d leases at revision %d, index %d; member %x of cluster %x, which has %d",
			e.Keys, e.Leases, e.Revision, e.Index, e.MemberID, e.ClusterID, e.Members)
	case errors.Is(err, checkpoint.ErrInUse):
		x.conclude(DirInUse, "checkpoint", "%s", err)
	case errors.Is(err, fs.ErrNotExist):
		x.conclude(DirDamaged, "checkpoint", "%s is missing", x.l.db())
	case errors.Is(err, checkpoint.ErrDamaged):
		x.conclude(DirDamaged, "checkpoint", "%s", err)
	case errors.Is(err, checkpoint.ErrForeign):
		x.foreignCheckpoint(err)
	default:
		x.conclude(DirUnreadable, "checkpoint", "%s", err)
	}
}

// foreignCheckpoint tells a database of etcd from any other file.
func (x *examiner) foreignCheckpoint(err error) {
	if src, serr := checkpoint.OpenSource(x.l.db(), false); serr == nil {
		origin := src.About().Origin
		if serr := src.Close(); serr == nil && origin == checkpoint.OriginEtcd {
			x.conclude(DirEtcd, "checkpoint", "%s is a database of etcd", x.l.db())
			return
		}
	}
	x.conclude(DirForeign, "checkpoint", "%s", err)
}

// Examine looks at a data directory, explains what it is and whether a member
// can start on it, and changes nothing. No member can start while it looks. It
// reads everything, which takes as long as a start and as much memory.
func Examine(dataDir string) Examination {
	x := &examiner{l: layout{root: dataDir}, Examination: Examination{DataDir: dataDir, Condition: DirHealthy}}
	x.run()
	x.advise()
	return x.Examination
}
