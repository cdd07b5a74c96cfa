package datadir

import (
	"errors"
	"fmt"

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
