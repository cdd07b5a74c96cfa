package datadir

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

// This file recognises a member directory that `etcdutl snapshot restore` made and that etcd has not run on.
//
// The database of such a directory holds all data. Its WAL holds only which member it is for and one entry for each
// member of the new cluster. The WAL of a directory that etcd has run on may hold writes that the database lacks.
//
// etcd's WAL is a sequence of frames: 8 bytes, little-endian, with the length of a record in the low 56 bits and, if the
// top bit is set, the length of its padding in the three bits above those; then the record, a protobuf message of type,
// checksum and data. A frame of length 0 ends the file.

// errNotEtcdutlRestore means that the directory is not etcd's, or that etcd has run on it.
var errNotEtcdutlRestore = errors.New("not a directory that etcdutl has just restored")

const (
	etcdFirstSegment = "0000000000000000-0000000000000000.wal"
	// etcdHeadBytes is how much of the WAL is read; what etcdutl writes for a thousand members fits.
	etcdHeadBytes = 1 << 20

	etcdRecordMetadata = 1
	etcdRecordEntry    = 2
	etcdRecordState    = 3
)

var errMalformedRecord = errors.New("malformed record")

// etcdMember is a member of the restored cluster.
type etcdMember struct {
	ID       uint64   `json:"id"`
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
}

// etcdCluster is the cluster that a directory was restored for.
type etcdCluster struct {
	ClusterID uint64
	Self      etcdMember
	Members   []etcdMember
}

// readEtcdutlWAL reads the WAL in memberDir, the directory "member" of a data directory. It changes nothing.
func readEtcdutlWAL(memberDir string) (etcdCluster, error) {
	dir := filepath.Join(memberDir, "wal")
	entries, _ := os.ReadDir(dir) // without it there is no segment
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) != ".wal" })
	if len(entries) != 1 || entries[0].Name() != etcdFirstSegment {
		return etcdCluster{}, errNotEtcdutlRestore
	}
	f, err := os.Open(filepath.Join(dir, etcdFirstSegment))
	if err != nil {
		return etcdCluster{}, err
	}
	head, err := io.ReadAll(io.LimitReader(f, etcdHeadBytes))
	if err := errors.Join(err, f.Close()); err != nil {
		return etcdCluster{}, err
	}
	r, err := parseEtcdutlWAL(head)
	if err != nil {
		return etcdCluster{}, fmt.Errorf("%w: %w", errNotEtcdutlRestore, err)
	}
	return r, nil
}

func parseEtcdutlWAL(b []byte) (r etcdCluster, err error) {
	var sum uint32 // of the data of all records so far
	for len(b) >= 8 && binary.LittleEndian.Uint64(b) != 0 {
		frame := binary.LittleEndian.Uint64(b)
		size, padding := frame&(1<<56-1), frame>>56&7
		b = b[8:]
		if size+padding > uint64(len(b)) {
			return r, errMalformedRecord
		}
		kind, want, data, err := parseEtcdRecord(b[:size])
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), data)
		if err != nil || uint64(sum) != want {
			return r, errMalformedRecord
		}
		if err := r.add(kind, data); err != nil {
			return r, err
		}
		b = b[size+padding:]
	}
	at := slices.IndexFunc(r.Members, func(m etcdMember) bool { return m.ID == r.Self.ID })
	if at < 0 {
		return r, errors.New("the WAL does not name its member")
	}
	r.Self = r.Members[at]
	return r, nil
}

func parseEtcdRecord(b []byte) (kind, sum uint64, data []byte, err error) {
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

func (r *etcdCluster) add(kind uint64, data []byte) error {
	errRan := errors.New("etcd has run on it")
	switch kind {
	case etcdRecordMetadata:
		var m pb.Metadata
		err := proto.Unmarshal(data, &m)
		r.ClusterID = m.GetClusterID()
		r.Self.ID = m.GetNodeID()
		return err
	case etcdRecordState:
		var s raftpb.HardState
		if err := proto.Unmarshal(data, &s); err != nil || s.GetTerm() > 1 {
			return errRan
		}
	case etcdRecordEntry:
		var e raftpb.Entry
		var change raftpb.ConfChange
		if proto.Unmarshal(data, &e) != nil || e.GetTerm() != 1 || e.GetType() != raftpb.EntryConfChange ||
			proto.Unmarshal(e.GetData(), &change) != nil {
			return errRan
		}
		var m etcdMember
		if err := json.Unmarshal(change.GetContext(), &m); err != nil {
			return fmt.Errorf("member %x: %w", change.GetNodeId(), err)
		}
		r.Members = append(r.Members, m)
	}
	return nil
}
