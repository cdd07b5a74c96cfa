package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// DefaultBumpRevision is how far Restore moves the revision on: more than a
// cluster is likely to have written after the snapshot was taken.
const DefaultBumpRevision = 1_000_000_000

// RestoreConfig says what to restore, and for which member of a new cluster.
// Each member gets a directory of its own from the same snapshot, with the same
// InitialCluster, InitialClusterToken and BumpRevision.
type RestoreConfig struct {
	// Snapshot is the file: of latchkey, or of etcd 3.6 or 3.7.
	Snapshot string
	// SkipHashCheck takes a file without a hash at its end, such as a copy of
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
	// there count as compacted: neither a token nor a watcher's position that
	// was given out after the snapshot was taken can come again. Default
	// DefaultBumpRevision; negative: revisions go on where the snapshot ends.
	BumpRevision int64
}

// Restored tells what Restore made.
type Restored struct {
	Name, DataDir       string
	ClusterID, MemberID uint64
	Members             int
	Snapshot            SnapshotInfo
	// Revision and CompactRevision are those that the new cluster begins with.
	Revision, CompactRevision int64
	// Detached are keys that named a lease which does not exist. They are kept
	// without it.
	Detached int
	// PeerURLs are where the other members connect to this one, separated by commas.
	PeerURLs string
	// LiveBytes is what the keys take of Config.QuotaBytes. HistoryBytes is what their older versions take of that and
	// of Config.HistoryBytes.
	LiveBytes, HistoryBytes int64
}

// Restore makes the data directory of a new member from a snapshot. DataDir
// must not exist, or be empty. The directory of the member appears by one
// rename: after an error or a crash there is none, and Restore can be repeated.
//
// Identifiers are made as for a new cluster, from a token that also holds what
// was restored. So the cluster is a new one even if the token is that of the
// old one, and members that were restored from different snapshots, or not at
// all, refuse each other.
func Restore(c RestoreConfig) (Restored, error) {
	out, err := restore(c)
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	return out, nil
}

func restore(c RestoreConfig) (out Restored, err error) {
	conf := Config{
		Name: c.Name, DataDir: c.DataDir, InitialCluster: c.InitialCluster,
		InitialClusterToken: c.InitialClusterToken, AdvertisePeerURLs: c.AdvertisePeerURLs,
	}.withDefaults()
	if cluster, err := parseCluster(conf.InitialCluster); err == nil && len(conf.AdvertisePeerURLs) == 0 {
		conf.AdvertisePeerURLs = cluster[conf.Name]
	}
	if len(conf.AdvertisePeerURLs) == 0 {
		conf.AdvertisePeerURLs = conf.ListenPeerURLs
	}
	if err := conf.Validate(); err != nil {
		return out, err
	}
	bump := c.BumpRevision
	if bump == 0 {
		bump = DefaultBumpRevision
	}
	bump = max(bump, 0)
	src, err := openSnapshot(c.Snapshot, !c.SkipHashCheck)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, src.Close()) }()
	plan, err := planRestore(conf, src, bump)
	if err != nil {
		return out, err
	}
	dir := layout{root: conf.DataDir}
	lock, err := claimEmptyDir(dir)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	return plan.write(dir)
}

// restorePlan is a restore whose input has been checked.
type restorePlan struct {
	conf    Config
	src     *checkpoint.Source
	bump    int64
	members []state.Member
	id      wal.Identity
}

func planRestore(conf Config, src *checkpoint.Source, bump int64) (p restorePlan, err error) {
	if err := src.CheckVersion(); err != nil {
		return p, fmt.Errorf("%w: %w", ErrNotSnapshot, err)
	}
	conf.InitialClusterToken += restoredToken(src.About(), bump)
	p = restorePlan{conf: conf, src: src, bump: bump}
	p.members, p.id, err = initialMembers(conf, conf.AdvertisePeerURLs, newPlaces(context.Background(), conf.resolver()).sameURLs)
	return p, err
}

// write makes the member's directory in dir, which is locked and holds no member.
func (p restorePlan) write(dir layout) (Restored, error) {
	var done checkpoint.Imported
	var size state.Size
	err := makeMember(dir, p.id, p.members, func(path string, m checkpoint.Meta) (err error) {
		if done, err = p.src.Import(path, checkpoint.ImportConfig{Meta: m, Members: p.members, Bump: p.bump}); err == nil {
			size, err = loadedSize(path)
		}
		return err
	})
	if err != nil {
		return Restored{}, errors.Join(err, os.RemoveAll(dir.unborn()))
	}
	if p.bump > 0 {
		size.History = 0 // it is compacted, and removed after the first start
	}
	return Restored{
		Name: p.conf.Name, DataDir: dir.root, ClusterID: p.id.ClusterID, MemberID: p.id.MemberID,
		Members: len(p.members), Snapshot: snapshotInfo(p.src.About()), PeerURLs: strings.Join(p.conf.AdvertisePeerURLs, ","),
		Revision: done.Revision, CompactRevision: done.Compact, Detached: done.Detached,
		LiveBytes: size.Live, HistoryBytes: size.History,
	}, nil
}

// restoredToken tells apart what is restored, and how.
func restoredToken(a checkpoint.About, bump int64) string {
	b := binary.BigEndian.AppendUint64(nil, a.Digest)
	b = binary.BigEndian.AppendUint64(b, uint64(a.Revision))
	b = binary.BigEndian.AppendUint64(b, uint64(bump))
	return fmt.Sprintf("/restored/%x", b)
}

// claimEmptyDir locks a data directory that holds nothing but what a restore
// that did not finish has left, and a volume's own lost+found.
func claimEmptyDir(l layout) (*os.File, error) {
	if err := disk.OS().MkdirAll(l.root); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	lock, err := lockDataDir(l)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(l.root)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read data directory: %w", err), lock.Close())
	}
	for _, e := range entries {
		switch e.Name() {
		case filepath.Base(l.lock()), filepath.Base(l.unborn()), "lost+found":
		default:
			return nil, errors.Join(fmt.Errorf("%w: %s is not empty, it has %s; choose another data-dir",
				ErrForeignDataDir, l.root, e.Name()), lock.Close())
		}
	}
	return lock, nil
}

// loadedSize checks that a member will be able to start on a checkpoint, and returns the size of its data.
func loadedSize(path string) (size state.Size, err error) {
	s, err := checkpoint.Open(path)
	if err != nil {
		return size, err
	}
	m, err := s.Load(state.Config{HistoryBytes: windowBytes})
	if err == nil {
		size = m.Size()
	}
	return size, errors.Join(err, s.Close())
}

// SpaceLimits returns the quota and the limit of history that are in force for a configuration, in bytes. A negative
// quota is none.
func (c Config) SpaceLimits() (quota, history int64) {
	c = c.withDefaults()
	return c.QuotaBytes, historyBound(c)
}
