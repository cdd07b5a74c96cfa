package disk

import (
	"os"
	"path/filepath"
	"slices"
)

// SyncParents makes the names that lead to dir durable, also those that another process made. It syncs the directories above dir,
// both as it is written and with its links resolved. It stays on the file system of dir, so that no other disk can delay it.
//
// Errors are ignored, because those directories are not the caller's. One may be unreadable, as /var/lib/private is
// under systemd.
func SyncParents(files FS, dir string) {
	all := lexicalParents(dir)
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		all = append(all, lexicalParents(resolved)...)
	}
	slices.Sort(all)
	for _, parent := range slices.Compact(all) {
		if sameFileSystem(parent, dir) {
			_ = files.SyncDir(parent)
		}
	}
}

// lexicalParents returns the paths above dir, up to the root or an inaccessible one. Those of a relative path go on with
// "..": filepath.Abs would use $PWD, which may have links.
func lexicalParents(dir string) (parents []string) {
	var below os.FileInfo
	for {
		dir = filepath.Join(dir, "..")
		info, err := os.Stat(dir)
		if err != nil || os.SameFile(info, below) {
			return parents
		}
		parents = append(parents, dir)
		below = info
	}
}

// DirOf returns the directory that holds a file. Unlike filepath.Dir it keeps "..", which may follow a link.
func DirOf(file string) string {
	dir, _ := filepath.Split(file)
	return dir + "."
}
