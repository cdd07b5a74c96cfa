package state

import (
	"fmt"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
)

// ClusterVersion numbers what members must agree on: the commands of the log, what applying them does, and the format of
// the checkpoint. The cluster's version is replicated state. It is the lowest version among the members, and only rises.
//
// Whatever a member of the previous build would reject or apply differently needs a new version, and is used only once
// Machine.ClusterVersion has reached it.
type ClusterVersion uint32

const (
	// ClusterVersion1 is the version of every new cluster.
	ClusterVersion1 ClusterVersion = 1
	// ClusterVersion2 adds KindClusterVersion, Command.Reserve and commands above 16 MiB.
	ClusterVersion2 ClusterVersion = 2
	// ClusterVersion3 adds KindAdvance, the Timeline and ErrTxnWork. From it on, every member has the cluster's identity.
	ClusterVersion3 ClusterVersion = 3
	// ClusterVersion4 adds state about each user: the revision from which its logins are valid. Apply compares a Caller with
	// that, for every command, instead of with the revision of all users and roles. A lease has the user who granted it.
	ClusterVersion4 ClusterVersion = 4
	// ClusterVersion5 adds the quotas of prefixes: KindQuotaSet, KindQuotaRemove and Command.PrefixReserve.
	ClusterVersion5 ClusterVersion = 5

	// LatestClusterVersion is the highest version that this build supports.
	LatestClusterVersion = ClusterVersion5
)

const fieldClusterVersion = 1

// ClusterVersion returns the version that all members support. It changes at the same log index on every member, so
// Apply may depend on it.
func (m *Machine) ClusterVersion() ClusterVersion { return max(m.version, ClusterVersion1) }

func (m *Machine) raiseClusterVersion(v ClusterVersion) *pb.MemberUpdateResponse {
	if v >= ClusterVersion4 && m.ClusterVersion() < ClusterVersion4 {
		m.replicateSince()
	}
	if v > m.ClusterVersion() {
		m.version, m.pending.version = v, v
		m.mark(0)
	}
	if m.HasRestoredQuotas() {
		m.enforceRestoredQuotas()
		m.quotas.restartReserves() // the prefixes had no limits until now
	}
	return &pb.MemberUpdateResponse{Header: m.header()}
}

// ClusterVersion sets the version of the loaded state.
func (l *Loader) ClusterVersion(v ClusterVersion) {
	if v > ClusterVersion1 {
		l.m.version = v
	}
}

func (v ClusterVersion) appendTo(b []byte) []byte {
	return pbwire.Varint(b, fieldClusterVersion, uint64(v))
}

// decodeClusterVersion rejects a version that this build does not support: a member that went on would apply later
// entries differently from the others.
func decodeClusterVersion(b []byte) (v ClusterVersion, err error) {
	err = pbwire.Fields(b, func(num protowire.Number, n uint64, _ []byte) {
		if num == fieldClusterVersion {
			v = ClusterVersion(min(n, math.MaxUint32))
		}
	})
	if err == nil && v > LatestClusterVersion {
		err = fmt.Errorf("the cluster is at version %d and this build supports up to %d; upgrade this member", v, LatestClusterVersion)
	}
	return v, err
}
