// Package etcddir recognises a member directory that `etcdutl snapshot restore` made and that etcd has not run on.
//
// The database of such a directory holds all data. Its WAL holds only which member it is for and one entry for each
// member of the new cluster. The WAL of a directory that etcd has run on may hold writes that the database lacks.
//
// etcd's WAL is a sequence of frames: 8 bytes, little-endian, with the length of a record in the low 56 bits and, if the
// top bit is set, the length of its padding in the three bits above those; then the record, a protobuf message of type,
// checksum and data. A frame of length 0 ends the file.
package etcddir

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
)

// ErrNotRestored means that the directory is not etcd's, or that etcd has run on it.
var ErrNotRestored = errors.New("not a directory that etcdutl has just restored")

const (
	firstSegment = "0000000000000000-0000000000000000.wal"
	// headBytes is how much of the WAL is read; what etcdutl writes for a thousand members fits.
	headBytes = 1 << 20

	recordMetadata = 1
	recordEntry    = 2
	recordState    = 3
)

var errMalformed = errors.New("malformed record")

// Member is a member of the restored cluster.
type Member struct {
	ID       uint64   `json:"id"`
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
}

// Restored is the cluster that a directory was restored for.
type Restored struct {
	ClusterID uint64
	Self      Member
	Members   []Member
}

// Read reads the WAL in memberDir, the directory "member" of a data directory. It changes nothing.
func Read(memberDir string) (Restored, error) {
	dir := filepath.Join(memberDir, "wal")
	entries, _ := os.ReadDir(dir) // without it there is no segment
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) != ".wal" })
	if len(entries) != 1 || entries[0].Name() != firstSegment {
		return Restored{}, ErrNotRestored
	}
	f, err := os.Open(filepath.Join(dir, firstSegment))
	if err != nil {
		return Restored{}, err
	}
	head, err := io.ReadAll(io.LimitReader(f, headBytes))
	if err := errors.Join(err, f.Close()); err != nil {
		return Restored{}, err
	}
	r, err := parse(head)
	if err != nil {
		return Restored{}, fmt.Errorf("%w: %w", ErrNotRestored, err)
	}
	return r, nil
}

func parse(b []byte) (r Restored, err error) {
	var sum uint32 // of the data of all records so far
	for len(b) >= 8 && binary.LittleEndian.Uint64(b) != 0 {
		frame := binary.LittleEndian.Uint64(b)
		size, padding := frame&(1<<56-1), frame>>56&7
		if b = b[8:]; size+padding > uint64(len(b)) {
			return r, errMalformed
		}
		kind, want, data, err := parseRecord(b[:size])
		if sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), data); err != nil || uint64(sum) != want {
			return r, errMalformed
		}
		if err := r.add(kind, data); err != nil {
			return r, err
		}
		b = b[size+padding:]
	}
	at := slices.IndexFunc(r.Members, func(m Member) bool { return m.ID == r.Self.ID })
	if at < 0 {
		return r, errors.New("the WAL does not name its member")
	}
	r.Self = r.Members[at]
	return r, nil
}

func parseRecord(b []byte) (kind, sum uint64, data []byte, err error) {
	err = pbwire.Fields(b, func(field protowire.Number, n uint64, bytes []byte) {
		switch field {
		case 1:
			kind = n
		case 2:
			sum = n
		case 3:
			data = bytes
		}
	})
	return kind, sum, data, err
}

func (r *Restored) add(kind uint64, data []byte) error {
	errRan := errors.New("etcd has run on it")
	switch kind {
	case recordMetadata:
		var m pb.Metadata
		err := proto.Unmarshal(data, &m)
		r.ClusterID, r.Self.ID = m.GetClusterID(), m.GetNodeID()
		return err
	case recordState:
		var s raftpb.HardState
		if err := proto.Unmarshal(data, &s); err != nil || s.GetTerm() > 1 {
			return errRan
		}
	case recordEntry:
		var e raftpb.Entry
		var change raftpb.ConfChange
		if proto.Unmarshal(data, &e) != nil || e.GetTerm() != 1 || e.GetType() != raftpb.EntryConfChange ||
			proto.Unmarshal(e.GetData(), &change) != nil {
			return errRan
		}
		var m Member
		if err := json.Unmarshal(change.GetContext(), &m); err != nil {
			return fmt.Errorf("member %x: %w", change.GetNodeId(), err)
		}
		r.Members = append(r.Members, m)
	}
	return nil
}
