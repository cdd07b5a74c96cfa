package server

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A member serves more as its start proceeds:
//
//	listening   /livez and /metrics. gRPC connections get no greeting, so clients of any language use the other members.
//	loaded      also Extensions.HTTPHandlers. The store and all other parts exist only from here on.
//	joined      everything. The member has applied its own publication, and so all that the cluster held before.
//
// A member that finds no quorum does not join. If it has data, admitOperators lets connections in nevertheless, and
// rpc.Readiness refuses every call but an inspection.

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Joined implements rpc.MemberState.
func (s *server) Joined() bool { return isClosed(s.ready) }

// AwaitLeader implements rpc.MemberState.
func (s *server) AwaitLeader(ctx context.Context, patient bool) bool {
	giveUp := s.node.ElectionOverdue()
	if patient {
		giveUp = s.node.Leaderless()
	}
	for {
		changed := s.node.Tenure().Done()
		if s.HasLeader() {
			return true
		}
		select {
		case <-changed:
			continue
		case <-giveUp:
		case <-s.stopping:
		case <-ctx.Done():
		}
		return s.HasLeader()
	}
}

// recovered is what admitOperators needs to know of the data directory.
type recovered struct {
	committed uint64 // the index up to which the WAL is applied without a leader
	restored  bool   // it holds a snapshot, and has never run
}

func summarize(rec *datadir.Recovered) recovered {
	return recovered{committed: rec.CommitIndex(), restored: rec.Stored.Restored()}
}

// admitOperators opens the client ports of a member that has data and no quorum. It returns when they are open.
func (s *server) admitOperators(rec recovered) {
	for backoff.Sleep(s.stopped, s.cfg.ElectionTimeout) && !s.Joined() {
		if isClosed(s.node.Leaderless()) && s.hasData(rec) {
			s.log.Warn("no quorum: until it has joined, this member serves only status, snapshots and inspection")
			s.api.admit()
			return
		}
	}
}

// hasData reports whether the store holds the cluster's data as of some time at which this member served it. A member
// that was interrupted while it first caught up has only a part, and its own publication is not in it.
func (s *server) hasData(rec recovered) bool {
	published := func(m state.Member) bool { return m.ID == s.identity.MemberID && len(m.ClientURLs) > 0 }
	return s.store.Applied() >= rec.committed && !s.checker.Alarmed() &&
		(rec.restored || slices.ContainsFunc(s.store.Members(), published))
}
