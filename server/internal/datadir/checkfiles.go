package datadir

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// CheckFiles returns an error that wraps ErrDataLost if the next start would not find what this member has stored. Writes
// to an open file succeed after it was deleted, so nothing else reveals that. Any other error says that a file could not
// be checked. CheckFiles is safe for concurrent use, and waits for no write.
func (d *Dir) CheckFiles() error {
	results := []error{d.WAL.CheckFiles(), d.Checkpoint.CheckFile(), d.checkIdentityFile()}
	for _, err := range results {
		if errors.Is(err, disk.ErrGone) {
			return fmt.Errorf("%w: %w while the member ran. If it was only moved, move it back and start the member. Otherwise "+
				"run `latchkey member replace` and start the member with an empty data-dir, or restore a backup if no other member "+
				"has the data", ErrDataLost, err)
		}
	}
	return errors.Join(results...)
}

// filesLostMarker exists from the end of a member whose files were gone until a start finds or creates a member again.
// Only its existence counts. It is outside the member's directory, so that the directory can be moved back.
func (l layout) filesLostMarker() string { return filepath.Join(l.root, "FILES-LOST") }

// MarkFilesLost keeps later starts from founding an empty cluster in place of the files that CheckFiles has missed. It
// creates the data directory again if that is gone too.
func (d *Dir) MarkFilesLost() error {
	if err := disk.OS().MkdirAll(d.layout.dir()); err != nil {
		return err
	}
	return writeDurably(d.layout.filesLostMarker(), nil)
}

// forgetFilesLost records that the directory has a member again.
func (l layout) forgetFilesLost(files disk.FS) error {
	if !exists(l.filesLostMarker()) {
		return nil
	}
	return removeDurably(files, l.filesLostMarker())
}

// filesLostAdvice says what to do while filesLostMarker exists and the directory has no member.
func (l layout) filesLostAdvice() string {
	return fmt.Sprintf("move the files back, run `latchkey member replace`, restore a backup, or delete %s to start without data",
		l.filesLostMarker())
}

// checkIdentityFile compares the file's content, because the member replaces that file itself and does not keep it open.
// An identity is stored before the Guard has it, and does not change afterwards.
func (d *Dir) checkIdentityFile() error {
	own := d.Guard.Record().ID
	if own == 0 {
		return nil
	}
	stored, err := readIdentity(d.layout)
	if err != nil && !disk.IsMissing(err) && !errors.Is(err, ErrDamagedDataDir) {
		return err
	}
	if err != nil || stored.ID != own {
		return disk.Gone(identityFile(d.layout.member()))
	}
	return nil
}
