package checkpoint

import (
	"bytes"
	"cmp"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A Scan reads this much in one transaction, so that a slow reader keeps no pages from being reused.
const (
	scanRowsMax  = 512
	scanBytesMax = 1 << 20
)

var _ state.Archive = (*Store)(nil)

// Version returns the version written at rev as of the last Save, nil when there is none.
func (s *Store) Version(rev state.Revision) (*state.Version, error) {
	if rev.Main < 0 || rev.Sub < 0 {
		return nil, nil
	}
	var found *state.Version
	err := s.view(func(tx *bolt.Tx) error {
		return eachVersion(tx, rev, func(k, row []byte) error {
			if !bytes.HasPrefix(k, appendRevision(nil, rev, false)) {
				return errEnough
			}
			var v state.Fields
			err := decodeVersion(&v, k, row)
			found = state.NewVersion(v)
			return cmp.Or(damaged(err), errEnough)
		})
	})
	if err != nil {
		return nil, fmt.Errorf("read revision %v from checkpoint %s: %w", rev, s.path, err)
	}
	return found, nil
}

// Scan calls fn for the versions with from <= Main <= to in order until it returns false. It takes as many looks at the
// store as it needs, so that what compaction removes meanwhile may be missing: a caller looks at the compact revision
// once more when Scan has returned.
func (s *Store) Scan(from, to int64, fn func(*state.Version) bool) error {
	if err := s.Damage(); err != nil {
		return fmt.Errorf("scan checkpoint %s: %w", s.path, err)
	}
	for next := (&state.Revision{Main: max(from, 0)}); next != nil; {
		start, total := *next, 0
		var batch []*state.Version // at least one version, if there is any
		next = nil
		collect := func(k, row []byte) error {
			var v state.Fields
			switch err := decodeVersion(&v, k, row); {
			case err != nil:
				return damaged(err)
			case v.Mod > to:
				return errEnough
			case len(batch) == scanRowsMax || total >= scanBytesMax:
				next = new(v.Revision())
				return errEnough
			}
			batch, total = append(batch, state.NewVersion(v)), total+len(row)
			return nil
		}
		err := s.view(func(tx *bolt.Tx) error { return eachVersion(tx, start, collect) })
		if err != nil {
			return fmt.Errorf("scan revisions %d-%d of checkpoint %s: %w", from, to, s.path, err)
		}
		for _, v := range batch {
			if !fn(v) {
				return nil
			}
		}
	}
	return nil
}
