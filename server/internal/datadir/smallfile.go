package datadir

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// writeDurably replaces a small file. After a crash it has the old content or the new one.
func writeDurably(path string, content []byte) error {
	f, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return disk.OS().SyncDir(filepath.Dir(path))
}

// removeDurably removes a file or a directory, if it exists, so that no crash brings it back.
func removeDurably(files disk.FS, path string) error {
	return errors.Join(os.RemoveAll(path), files.SyncDir(filepath.Dir(path)))
}

// encodeChecked returns a format byte, v as JSON, and the CRC-32 of both.
func encodeChecked[T any](format byte, v T) ([]byte, error) {
	b, err := json.Marshal(v)
	b = append([]byte{format}, b...)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), err
}

// decodeChecked is the inverse of encodeChecked.
func decodeChecked[T any](b []byte, format byte, v *T) error {
	n := len(b) - crc32.Size
	switch {
	case n < 1 || crc32.ChecksumIEEE(b[:n]) != binary.BigEndian.Uint32(b[n:]):
		return errors.New("checksum mismatch")
	case b[0] != format:
		return fmt.Errorf("format %d, this program knows %d", b[0], format)
	}
	return json.Unmarshal(b[1:n], v)
}
