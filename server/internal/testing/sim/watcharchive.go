package sim

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// watchArchive is the hub's watch.Archive: the member's checkpoint, on a disk whose reads may be slow or fail.
type watchArchive struct{ n *member }

// Scan implements watch.Archive. It reads the checkpoint as it is after the delay.
func (a watchArchive) Scan(from, to int64, fn func(*state.Version) bool) error {
	n := a.n
	compactBefore := n.mach.CompactRevision()
	if err := a.read(n.s.SlowReads, from, to); err != nil {
		return err
	}
	n.s.counts.ArchiveScans++
	n.s.countIf(n.store.compact > from, CompactedDuringScan)
	n.s.Mutant.scanned(n, compactBefore)
	return archive(a).Scan(from, to, fn)
}

// At implements watch.Archive.
func (a watchArchive) At(key string, revision int64) (*mvccpb.KeyValue, error) {
	if err := a.read(a.n.s.SlowReads/20, revision, revision); err != nil { // there is one for each event of a scan
		return nil, err
	}
	response, err := a.n.applied.View().Range(&pb.RangeRequest{Key: []byte(key), Revision: revision})
	switch {
	case errors.Is(err, state.ErrCompacted):
		return nil, nil
	case err != nil || len(response.Kvs) == 0:
		return nil, err
	default:
		return response.Kvs[0], nil
	}
}

// read delays the stream, with the given chance, for about the time between two checkpoints. Some slow reads meet a
// compaction of the revisions that they read, and some fail.
func (a watchArchive) read(slow float64, from, to int64) error {
	n, s := a.n, a.n.s
	if !s.faulty || n.installing || !s.chance(slow) {
		return nil
	}
	if s.chance(0.3) {
		n.compact(from + s.rng.Int64N(to-from+2))
	}
	n.archiveReads++
	n.sleep(min(s.around(s.Checkpoints), maxRead))
	n.archiveReads--
	if s.faulty && s.chance(s.ReadFailures) {
		s.counts.FailedReads++
		return errRead
	}
	return nil
}
