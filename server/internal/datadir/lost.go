package datadir

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// ErrDataLost means that the member has less data than it had acknowledged: its directory was emptied or replaced by an
// older copy. The member must be removed from the cluster and added again.
var ErrDataLost = errors.New("the member has lost data")

// lostMarker is the file that holds why the member was refused.
func (l layout) lostMarker() string { return filepath.Join(l.member(), "DATA-LOST") }

// MarkDataLost records that the member has lost data, so that later starts are refused too.
func (d *Dir) MarkDataLost(reason error) error {
	l := d.layout
	f, err := os.OpenFile(l.lostMarker(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, reason)
	return errors.Join(err, f.Sync(), f.Close(), disk.OS().SyncDir(l.member()))
}

// checkLostMarker returns an error that wraps ErrDataLost if the directory is marked.
func checkLostMarker(l layout) error {
	reason, err := os.ReadFile(l.lostMarker())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", ErrDataLost, strings.TrimSpace(string(reason)))
}

// peerIndexesFormat is the first byte of the file peerIndexes.
const peerIndexesFormat = 1

// peerIndexes is the file with a format byte, a JSON object of member ids and indexes, and their CRC-32. It is not synced,
// and an unknown format counts as empty: older or missing values are safe.
func (l layout) peerIndexes() string { return filepath.Join(l.member(), "peer-indexes") }

// PeerIndexes returns what SavePeerIndexes wrote, or an empty map if the file is missing or corrupt.
func (d *Dir) PeerIndexes() map[uint64]uint64 {
	var indexes map[uint64]uint64
	b, _ := os.ReadFile(d.layout.peerIndexes())
	n := len(b) - crc32.Size
	if n < 1 || b[0] != peerIndexesFormat || crc32.ChecksumIEEE(b[:n]) != binary.BigEndian.Uint32(b[n:]) || json.Unmarshal(b[1:n], &indexes) != nil {
		return make(map[uint64]uint64)
	}
	return indexes
}

// SavePeerIndexes records the applied index of each peer.
func (d *Dir) SavePeerIndexes(indexes map[uint64]uint64) error {
	b, err := json.Marshal(indexes)
	if err != nil {
		return err
	}
	b = append([]byte{peerIndexesFormat}, b...)
	return os.WriteFile(d.layout.peerIndexes(), binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), 0o600)
}
