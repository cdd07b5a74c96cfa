package datadir

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// etcdSegment writes records as etcd does. The module interop checks the reader against the real etcdutl.
type etcdSegment struct {
	t   *testing.T
	b   []byte
	sum uint32
}

func (s etcdSegment) marshal(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	require.NoError(s.t, err)
	return data
}

func (s etcdSegment) with(kind uint64, m proto.Message) etcdSegment {
	data := s.marshal(m)
	s.sum = crc32.Update(s.sum, crc32.MakeTable(crc32.Castagnoli), data)
	record := protowire.AppendVarint([]byte{1 << 3}, kind)
	record = protowire.AppendVarint(append(record, 2<<3), uint64(s.sum))
	record = protowire.AppendBytes(append(record, 3<<3|2), data)
	frame, padding := uint64(len(record)), -len(record)&7
	if padding > 0 {
		frame |= uint64(0x80|padding) << 56
	}
	s.b = slices.Concat(binary.LittleEndian.AppendUint64(slices.Clone(s.b), frame), record, make([]byte, padding))
	return s
}

func TestOnlyAnUnusedRestoreIsRecognised(t *testing.T) {
	s := etcdSegment{t: t}
	change := s.marshal(&raftpb.ConfChange{Context: []byte(`{"id":7,"name":"a","peerURLs":["http://a:1"]}`)})
	nameless := s.with(etcdRecordMetadata, &pb.Metadata{NodeID: new(uint64(7)), ClusterID: new(uint64(9))})
	restored := nameless.with(etcdRecordEntry, &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(1)), Data: change})

	got, err := parseEtcdutlWAL(slices.Concat(restored.b, make([]byte, 64)))
	require.NoError(t, err)
	a := etcdMember{ID: 7, Name: "a", PeerURLs: []string{"http://a:1"}}
	require.Equal(t, etcdCluster{ClusterID: 9, Self: a, Members: []etcdMember{a}}, got)

	flipped := slices.Clone(restored.b)
	flipped[len(flipped)-12] ^= 1
	for name, wal := range map[string][]byte{
		"an election": restored.with(etcdRecordState, &raftpb.HardState{Term: new(uint64(2))}).b,
		"a write":     restored.with(etcdRecordEntry, &raftpb.Entry{Term: new(uint64(1)), Data: []byte("put")}).b,
		"no member":   nameless.b,
		"truncated":   restored.b[:len(restored.b)-9],
		"flipped bit": flipped,
		"empty":       nil,
	} {
		_, err := parseEtcdutlWAL(wal)
		require.Error(t, err, name)
	}
}
