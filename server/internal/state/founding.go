package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
)

// Identify is the request that gives a cluster its identity. The machine ignores it; each member stores the value when
// it applies the entry (package identity).
//
// Its kind is KindMember, with no member id. That is valid at ClusterVersion1, so a new cluster can have an identity before
// the versions of all its members are known.
type Identify uint64

// Advance is the revision from which a restored cluster continues.
type Advance int64

const fieldAdvanceRevision = 1

func (m *Machine) advance(to Advance) *pb.CompactionResponse {
	if int64(to) > m.revision {
		m.revision, m.compact = int64(to), int64(to)
	}
	return &pb.CompactionResponse{Header: m.header()}
}

func (a Advance) appendTo(b []byte) []byte { return pbwire.Int(b, fieldAdvanceRevision, int64(a)) }

func decodeAdvance(b []byte) (a Advance, err error) {
	err = pbwire.Fields(b, func(num protowire.Number, n uint64, _ []byte) {
		if num == fieldAdvanceRevision {
			a = Advance(n)
		}
	})
	return a, err
}

func (i Identify) appendTo(b []byte) []byte { return pbwire.Varint(b, fieldMemberIdentify, uint64(i)) }

// IdentityIn returns the value of an encoded Identify command, and 0 for any other command.
func IdentityIn(command []byte) (i Identify) {
	if len(command) == 0 || Kind(command[0]) != KindMember {
		return 0
	}
	_ = pbwire.Fields(command[1:], func(num protowire.Number, n uint64, _ []byte) { // DecodeCommand reports a malformed one
		if num == fieldMemberIdentify {
			i = Identify(n)
		}
	})
	return i
}
