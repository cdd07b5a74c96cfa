package checkpoint

import (
	"errors"
	"fmt"
	"log/slog"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Load rebuilds the machine. HistoryBytes and Replaces of c are used; its Archive becomes s, and the rest comes from the checkpoint.
func (s *Store) Load(c state.Config) (*state.Machine, error) {
	var m *state.Machine
	err := s.viewAll(func(tx pass) error {
		unmap(tx.DB(), tx.Size()) // bbolt has visited every page to find the free ones
		v, err := readRows(tx.Tx)
		if err != nil {
			return err
		}
		c.Archive = s
		c.ClusterID = v.identity.cluster
		c.Members = nil
		m, err = load(tx, c, v, s.log)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("load checkpoint %s: %w", s.path, err)
	}
	return m, nil
}

func load(all pass, c state.Config, file verified, log *slog.Logger) (*state.Machine, error) {
	tx := all.Tx
	l := state.NewLoader(c)
	l.ClusterVersion(file.identity.format)
	timeline, err := decodeTimeline(tx.Bucket(ownBucket).Get(timelineKey))
	l.Timeline(timeline)
	err = errors.Join(err,
		loadRows(tx, leaseBucket, decodeLease, l.Lease),
		loadRows(tx, membersBucket, decodeMember, l.Member),
		loadRows(tx, removedBucket, decodeRemoved, l.RemovedMember),
		loadAuth(tx, l),
		loadNotices(tx, l),
		loadQuotas(tx, l),
		decodeVersions(all.file, all.layout(), log, l.Version))
	if err != nil {
		return nil, damaged(err)
	}
	p := file.position
	m, err := l.Finish(p.index, p.term, p.revision, p.compact)
	return m, damaged(err)
}

// loadRows decodes each row of a bucket and passes it to add.
func loadRows[T any](tx *bolt.Tx, bucket []byte, decode func(k, row []byte) (T, error), add func(T) error) error {
	return tx.Bucket(bucket).ForEach(func(k, row []byte) error {
		v, err := decode(k, row)
		if err != nil {
			return err
		}
		return add(v)
	})
}
