package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// ErrDataLost means that the member has less data than it had acknowledged: its directory was emptied or replaced by an
// older copy, or its files were deleted while it ran. The member must be removed from the cluster and added again.
var ErrDataLost = errors.New("the member has lost data")

// lostMarker and removedMarker are the files that say why the member must not start again.
func (l layout) lostMarker() string    { return filepath.Join(l.member(), "DATA-LOST") }
func (l layout) removedMarker() string { return filepath.Join(l.member(), "REMOVED") }

// MarkDataLost records that the member has lost data, so that later starts are refused too.
func (d *Dir) MarkDataLost(reason error) error {
	return writeDurably(d.layout.lostMarker(), fmt.Appendln(nil, reason))
}

// MarkRemoved records that the member was removed from its cluster, so that later starts are refused too.
func (d *Dir) MarkRemoved(reason error) error {
	return writeDurably(d.layout.removedMarker(), fmt.Appendln(nil, reason))
}

// checkMarkers refuses a member that was removed or has lost data. A founder's disposable seed is exempt from the latter:
// the marker only keeps it from founding a cluster, so that it can still join as the member's replacement.
func (l layout) checkMarkers(s identity.Stored) error {
	if err := checkMarker(l.removedMarker(), ErrRemoved); err != nil {
		return err
	}
	if s.Undecided() && s.Disposable() {
		return nil
	}
	return checkMarker(l.lostMarker(), ErrDataLost)
}

// checkMarker returns an error that wraps kind if the marker file exists.
func checkMarker(path string, kind error) error {
	reason, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", kind, strings.TrimSpace(string(reason)))
}

// peerIndexesFormat is the first byte of the file peerIndexes.
const peerIndexesFormat = 1

// peerIndexes is the file with a checked JSON object of member ids and indexes. It is not synced, and an unknown format
// counts as empty: older or missing values are safe.
func (l layout) peerIndexes() string { return filepath.Join(l.member(), "peer-indexes") }

// PeerIndexes returns what SavePeerIndexes wrote, or an empty map if the file is missing or corrupt.
func (d *Dir) PeerIndexes() map[uint64]uint64 {
	var indexes map[uint64]uint64
	b, _ := os.ReadFile(d.layout.peerIndexes())
	if decodeChecked(b, peerIndexesFormat, &indexes) != nil {
		return make(map[uint64]uint64)
	}
	return indexes
}

// SavePeerIndexes records the applied index of each peer.
func (d *Dir) SavePeerIndexes(indexes map[uint64]uint64) error {
	b, err := encodeChecked(peerIndexesFormat, indexes)
	if err != nil {
		return err
	}
	return os.WriteFile(d.layout.peerIndexes(), b, 0o600)
}
