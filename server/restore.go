package server

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
)

// DefaultBumpRevision is how much Restore adds to the revision: more than a
// cluster is likely to have written after the snapshot was taken. See RestoreConfig.BumpRevision.
const DefaultBumpRevision = datadir.DefaultBumpRevision

// RestoreConfig says what to restore, and for which member of a new cluster.
// Each member gets its own directory from the same snapshot, with the same
// InitialCluster, InitialClusterToken and BumpRevision.
type RestoreConfig struct {
	// Snapshot is the file: of latchkey, or of etcd 3.6 or 3.7.
	Snapshot string
	// SnapshotReader, if set, is read instead. Its content is kept in DataDir until Restore returns.
	SnapshotReader io.Reader
	// SkipHashCheck accepts a file without a hash at its end, such as a copy of
	// the file member/snap/db of a member that is stopped.
	SkipHashCheck bool

	// Name, DataDir, InitialCluster, InitialClusterToken and AdvertisePeerURLs
	// are as in Config, with the same defaults, except that AdvertisePeerURLs
	// defaults to what InitialCluster says about Name.
	Name, DataDir       string
	InitialCluster      string
	InitialClusterToken string
	AdvertisePeerURLs   []string

	// BumpRevision is added to the snapshot's revision, and all revisions up to
	// there count as compacted: fencing tokens and watch positions that were
	// issued after the snapshot was taken are never issued again. Default
	// DefaultBumpRevision; negative: revisions continue where the snapshot ends.
	//
	// With the default or more, the cluster's first leader then raises the revision to a clock, which counts units of
	// 10 µs since 2026, so that a second restore of the snapshot repeats none either. A bump above the default that would
	// pass the clock is refused, and the default adds next to nothing to a revision that already follows it. From 10¹⁴ on,
	// the clock is the Unix time in microseconds; see
	// https://github.com/latchkey-go/latchkey/blob/main/CHANGELOG.md#after-a-recovery-with-030.
	//
	// A bump below the default is added exactly, and the clock is not used. Use one only if no client has seen a revision
	// above the result. A member that starts empty does not know the bump, and uses the clock if it becomes the first leader.
	BumpRevision int64
}

// Restored describes the result of Restore.
type Restored struct {
	Name, DataDir       string
	ClusterID, MemberID uint64
	Members             int
	Snapshot            SnapshotInfo
	// Revision and CompactRevision are those of the directory. The first start may raise them: see BumpRevision.
	Revision, CompactRevision int64
	// AheadOfClock says that Revision is above the clock, or that the clock is not set. Until the clock passes it, another
	// restore may repeat this cluster's revisions.
	AheadOfClock bool
	// Detached counts the keys whose lease does not exist. They are kept without it.
	Detached int
	// PeerURLs are where the other members connect to this one, separated by commas.
	PeerURLs string
	// InitialCluster lists the members of the new cluster, and SnapshotCluster those of the cluster that the snapshot is
	// from. Both have the form of Config.InitialCluster, sorted by name.
	InitialCluster, SnapshotCluster string
	// LiveBytes is what the keys take of Config.QuotaBytes. HistoryBytes is what their older versions take of that and
	// of Config.HistoryBytes.
	LiveBytes, HistoryBytes int64
}

// Restore creates the data directory of a new member from a snapshot. DataDir
// must not exist, or be empty. The directory of the member appears by one
// rename: after an error or a crash there is none, and Restore can be repeated.
// If it had begun to write, Start founds no empty cluster in that directory:
// the entry restoring.member stays there until a Restore succeeds. A file is checked
// before DataDir is touched. Do not leave one data directory inside another.
//
// Alarms are kept. A key whose lease is missing from the snapshot is kept without a lease.
//
// IDs are computed as for a new cluster, from the token and a digest of the
// snapshot. So the cluster is a new one even if the token is that of the
// old one, and members that were restored from different snapshots, or not at
// all, refuse each other.
func Restore(c RestoreConfig) (Restored, error) {
	conf := Config{
		Name: c.Name, DataDir: c.DataDir, InitialCluster: c.InitialCluster,
		InitialClusterToken: c.InitialClusterToken, AdvertisePeerURLs: c.AdvertisePeerURLs,
	}.withDefaults()
	if initial, err := cluster.Parse(conf.InitialCluster); err == nil && len(conf.AdvertisePeerURLs) == 0 {
		conf.AdvertisePeerURLs = initial[conf.Name]
	}
	if len(conf.AdvertisePeerURLs) == 0 {
		conf.AdvertisePeerURLs = conf.ListenPeerURLs
	}
	if err := conf.Validate(); err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	restore := datadir.Restore
	if c.SnapshotReader != nil {
		restore = func(r datadir.RestoreConfig) (datadir.Restored, error) {
			return datadir.RestoreFrom(c.SnapshotReader, r)
		}
	}
	out, err := restore(datadir.RestoreConfig{
		Snapshot: c.Snapshot, NeedHash: !c.SkipHashCheck, Path: conf.DataDir, Bump: max(cmp.Or(c.BumpRevision, DefaultBumpRevision), 0),
		Member:   datadir.Founder{Name: conf.Name, PeerURLs: conf.AdvertisePeerURLs, InitialCluster: conf.InitialCluster, Token: conf.InitialClusterToken},
		Founders: cluster.Founders,
	})
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	return Restored{
		Name: conf.Name, DataDir: conf.DataDir, ClusterID: out.Identity.ClusterID, MemberID: out.Identity.MemberID,
		Members: len(out.Members), Snapshot: snapshotInfo(out.Snapshot), PeerURLs: strings.Join(conf.AdvertisePeerURLs, ","),
		InitialCluster: cluster.Format(out.Members), SnapshotCluster: cluster.Format(out.SnapshotMembers),
		Revision: out.Revision, CompactRevision: out.Compact, Detached: out.Detached,
		LiveBytes: out.Size.Live, HistoryBytes: out.Size.History, AheadOfClock: datadir.AheadOfClock(out.Revision, time.Now()),
	}, nil
}
