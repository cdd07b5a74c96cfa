package wal

import (
	"errors"
	"fmt"
	"io"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

var markMagic = [8]byte{'L', 'A', 'T', 'C', 'H', 'E', 'N', 'D'}

// mark is the file that a clean stop leaves: where the log ends. The next start removes it, durably, before the first
// batch. While it is there, a log that ends elsewhere has lost something, and nothing in it is torn.
type mark struct {
	_        uint32
	Identity Identity
	Segment  uint64 // number of the last one
	End      int64  // of the last batch in it
	Batch    uint64 // number of the last batch
	Chain    uint32 // after the last batch
}

// write makes the mark, durably and at once: it is never seen in part.
func (m *mark) write(c Config) error {
	b := make([]byte, sectorBytes)
	encodeSector(b, markMagic, m)
	if err := writeFile(c, markTemp, b); err != nil {
		return fmt.Errorf("write clean-stop marker: %w", err)
	}
	if err := c.FS.Rename(c.path(markTemp), c.path(markName)); err != nil {
		return fmt.Errorf("rename clean-stop marker: %w", err)
	}
	if err := c.FS.SyncDir(c.Dir); err != nil {
		return fmt.Errorf("sync clean-stop marker: %w", err)
	}
	return nil
}

// readMark reads the mark. No crash leaves half of one, so one that does not verify is damage.
func readMark(c Config) (*mark, error) {
	name := c.path(markName)
	file, err := c.FS.Open(name)
	if err != nil {
		return nil, fmt.Errorf("wal: open clean-stop marker: %w", err)
	}
	b := make([]byte, sectorBytes+1)
	n, err := file.ReadAt(b, 0)
	if err == io.EOF {
		err = nil
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("wal: read clean-stop marker: %w", err)
	}
	m := new(mark)
	magic, version, intact := decodeSector(b, m)
	if n != sectorBytes || magic != markMagic || !intact {
		return nil, &DamageError{File: name, Reason: "the clean-stop marker is corrupt; " +
			"without this file the stop counts as a crash, and corruption at the end of the WAL may go unnoticed"}
	}
	if version != formatVersion {
		return nil, fmt.Errorf("%w %d in %s", ErrVersion, version, name)
	}
	return m, nil
}

func foreign(name string, found, want Identity) error {
	return fmt.Errorf("%w: %s belongs to cluster %x, member %x; this is cluster %x, member %x",
		ErrForeign, name, found.ClusterID, found.MemberID, want.ClusterID, want.MemberID)
}

// writeFile makes a file, durably but for its name.
func writeFile(c Config, name string, b []byte) error {
	file, err := c.FS.Create(c.path(name))
	if err != nil {
		return err
	}
	return writeAndClose(file, b, 0)
}

// writeAndClose writes b durably, and closes the file in any case.
func writeAndClose(file disk.File, b []byte, at int64) error {
	_, err := file.WriteAt(b, at)
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
