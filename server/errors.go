package server

import (
	"errors"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
)

// Reasons for which a member has ended.
var (
	// ErrStopped: Stop was called.
	ErrStopped = errors.New("member stopped")
	// ErrKilled: Kill was called.
	ErrKilled = errors.New("member killed")
	// ErrStalled: a sync of the WAL took longer than Config.Checks.StallTimeout.
	ErrStalled = maintenance.ErrStalled
	// ErrDiverged: the member's data differs from the other members'.
	ErrDiverged = maintenance.ErrDiverged
)

// Errors of a data directory, each wrapped with what to do about it.
var (
	// ErrDataDirInUse: another process has the directory open.
	ErrDataDirInUse = datadir.ErrDataDirInUse
	// ErrForeignDataDir: the directory holds something other than this member.
	ErrForeignDataDir = datadir.ErrForeignDataDir
	// ErrDamagedDataDir: the directory's files are corrupt or inconsistent.
	ErrDamagedDataDir = datadir.ErrDamagedDataDir
	// ErrDataLost: the member has less data than it had acknowledged, because its directory was emptied or replaced by an
	// older copy, or its files were deleted while it ran. The member must be removed from the cluster and added again.
	ErrDataLost = datadir.ErrDataLost
	// ErrRemoved: the member was removed from its cluster. To come back it is added as a new member, with a new directory.
	ErrRemoved = datadir.ErrRemoved
)

// Errors of a snapshot file, each wrapped with what to do about it.
var (
	// ErrDamagedSnapshot: the file is corrupt.
	ErrDamagedSnapshot = datadir.ErrDamagedSnapshot
	// ErrNotSnapshot: the file is not a snapshot of etcd or Latchkey, or has an unsupported version.
	ErrNotSnapshot = datadir.ErrNotSnapshot
	// ErrSnapshotUnhashed: the file does not end in a hash, as a snapshot does.
	ErrSnapshotUnhashed = datadir.ErrSnapshotUnhashed
	// ErrSnapshotInUse: a running member has the file open.
	ErrSnapshotInUse = datadir.ErrSnapshotInUse
)

// Errors of a member that has no data directory yet.
var (
	// ErrNotAdded: the running cluster does not expect this member.
	ErrNotAdded = identity.ErrNotAdded
	// ErrStartedBefore: a member of this id has run already, and must not rejoin without its data.
	ErrStartedBefore = identity.ErrStartedBefore
	// ErrDiscovery: discovery did not find or did not admit this member.
	ErrDiscovery = cluster.ErrDiscovery
)

// ErrStartAgain is the reason for the end of a member that was waiting to found a cluster, and has stored the id under
// which a running cluster now expects it. The next Start with the same Config joins that cluster.
var ErrStartAgain = cluster.ErrStartAgain

// ErrClusterAlive means that Start has refused Membership.ForceNewCluster, and changed no data, because the member's
// cluster has a leader, or would have a quorum with this member. The refusal stands until a Start without that setting.
var ErrClusterAlive = identity.ErrClusterAlive
