package datadir

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

func TestExamineSaysWhereTheHistoryEnds(t *testing.T) {
	var log wal.Inspection
	log.Base = wal.Base{Index: 5, Term: 2}
	log.Entries = []*raftpb.Entry{{Index: new(uint64(6)), Term: new(uint64(3))}}
	log.HardState = &raftpb.HardState{Term: new(uint64(8))} // a term in which it got no entry
	for want, meta := range map[string]checkpoint.Meta{
		"term 3 and index 6;":  {Index: 5, Term: 2},
		"term 4 and index 90;": {Index: 90, Term: 4}, // just received from the leader
	} {
		x := examiner{Examination: Examination{Condition: DirHealthy, LastIndex: 6}}
		x.checkpoint.Meta = meta
		x.compare(log)
		require.Contains(t, x.Findings[len(x.Findings)-1].Text, want)
	}
}
