package checkpoint

import (
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/state"
	bolt "go.etcd.io/bbolt"
)

// Examined describes a checkpoint that no process has open.
type Examined struct {
	Meta
	Revision              int64
	Keys, Leases, Members int
	Removed               bool // the member has been removed from its cluster
}

// Examine reads a checkpoint as Open and Load do, holds the state in it against all invariants, and changes nothing. Its
// errors are those of Open and Load. What could be told before an error is returned with it.
func Examine(path string) (e Examined, err error) {
	s, err := openWith(path, &bolt.Options{ReadOnly: true, Timeout: lockTimeout}, silent)
	if err != nil {
		return e, err
	}
	e = Examined{Meta: s.meta, Revision: s.pos.revision}
	m, err := s.Load(state.Config{})
	if err == nil {
		e.Keys, e.Leases, e.Members = m.Size().Keys, len(m.Leases()), len(m.Members())
		e.Removed = slices.Contains(m.RemovedMembers(), e.MemberID)
		if broken := m.Check(); broken != nil {
			err = fmt.Errorf("checkpoint %s: %w", path, damaged(broken))
		}
	}
	return e, errors.Join(err, s.Close())
}
