package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// Received keeps snapshots from the leader until raft asks for one to be installed.
type Received struct {
	dir string

	mu      sync.Mutex // protects the fields below and the files in dir
	kept    []uint64   // their indexes, ascending
	claimed uint64     // the index last passed to Claim
}

// keptMax limits the received snapshots that wait to be installed.
const keptMax = 3

// receiveBufferBytes holds one frame of a transfer, which is then one write.
const receiveBufferBytes = 256 << 10

// errNoSnapshot: raft asks for a snapshot that is not here.
var errNoSnapshot = errors.New("the snapshot was not received")

func (r *Received) path(index uint64) string {
	return filepath.Join(r.dir, fmt.Sprintf("%016x.db", index))
}

// clean removes what an earlier run left behind.
func (r *Received) clean() error {
	if err := os.RemoveAll(r.dir); err != nil {
		return fmt.Errorf("remove old received snapshots: %w", err)
	}
	return os.MkdirAll(r.dir, 0o700)
}

// Receive writes a snapshot to a file and returns its path once it is durable. If check refuses the file, it is removed,
// and the error is ErrDamagedSnapshot.
func (r *Received) Receive(index uint64, content io.Reader, check func(path string, index uint64) error) (string, error) {
	f, err := os.CreateTemp(r.dir, "receiving-*")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.Remove(f.Name()) }() // after the rename there is nothing of that name
	err = writeSynced(f, func(w io.Writer) error {
		_, err := io.CopyBuffer(w, content, make([]byte, receiveBufferBytes))
		return err
	})
	err = errors.Join(err, f.Close())
	if err != nil {
		return "", err
	}
	if err := check(f.Name(), index); err != nil {
		return "", fmt.Errorf("%w: %w", ErrDamagedSnapshot, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if index <= r.claimed { // raft has no use for it, and the file of this name may be being installed
		return r.path(index), nil
	}
	if err := os.Rename(f.Name(), r.path(index)); err != nil {
		return "", err
	}
	if err := disk.OS().SyncDir(r.dir); err != nil {
		return "", err
	}
	if !slices.Contains(r.kept, index) {
		if len(r.kept) == keptMax { // the oldest goes: raft has caught up from entries since, or asks the leader again
			_ = os.Remove(r.path(r.kept[0])) // an orphan is removed at the next start
			r.kept = r.kept[1:]
		}
		r.kept = append(r.kept, index)
		slices.Sort(r.kept)
	}
	return r.path(index), nil
}

// Claim returns the path of the snapshot at index, for installing it, and removes the older ones.
func (r *Received) Claim(index uint64) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := slices.BinarySearch(r.kept, index)
	if !ok {
		return "", fmt.Errorf("%w: index %d, kept %v", errNoSnapshot, index, r.kept)
	}
	for _, old := range r.kept[:at] {
		_ = os.Remove(r.path(old))
	}
	r.kept = r.kept[at+1:]
	r.claimed = index
	return r.path(index), nil
}

// Forget removes a snapshot that raft does not want.
func (r *Received) Forget(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, ok := slices.BinarySearch(r.kept, index); ok {
		_ = os.Remove(r.path(index)) // as in Receive
		r.kept = slices.Delete(r.kept, at, at+1)
	}
}
