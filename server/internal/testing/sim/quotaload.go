package sim

import (
	"errors"
	"fmt"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// teamRoot begins every key that can have a quota. The other clients write elsewhere, and are never refused.
const teamRoot = "team/"

// teamPrefixes nest, with and without a separator. Each has keysPerPrefix keys of its own.
var teamPrefixes = []string{teamRoot, teamRoot + "a", teamRoot + "a/", teamRoot + "a/x/", teamRoot + "ab/", teamRoot + "b/"}

const (
	teamWriters     = 4 // so that writes in flight compete for the same room
	keysPerPrefix   = 3
	teamPaddingMax  = 200
	teamKeyBytesMax = keyOverheadBytes + teamPaddingMax // roughly
)

func (s *sim) teamPrefix() string { return teamPrefixes[s.rng.IntN(len(teamPrefixes))] }

func (s *sim) teamPut() *pb.PutRequest {
	return &pb.PutRequest{
		Key:   fmt.Append(nil, s.teamPrefix(), s.rng.IntN(keysPerPrefix)),
		Value: []byte(s.value() + strings.Repeat(".", s.rng.IntN(teamPaddingMax))),
	}
}

func ignoreOutcome(outcome, *state.Result) {}

// changeQuota sets, changes or removes a quota. The cluster begins at version 1, so it raises the version first.
func (s *sim) changeQuota() {
	if !s.load {
		return
	}
	s.after(s.around(s.QuotaChanges), s.changeQuota)
	n := s.pick()
	prefix := s.teamPrefix()
	switch {
	case !n.up:
	case n.mach.ClusterVersion() < state.ClusterVersion5:
		n.propose(command(state.KindClusterVersion, state.ClusterVersion5), ignoreOutcome)
	case s.chance(0.3):
		n.propose(command(state.KindQuotaRemove, &latchkeyv1.RemoveQuotaRequest{Prefix: []byte(prefix)}), ignoreOutcome)
	default:
		n.propose(command(state.KindQuotaSet, &latchkeyv1.SetQuotaRequest{Prefix: []byte(prefix), Limit: s.drawLimit(prefix)}), ignoreOutcome)
	}
}

// drawLimit returns a limit between one byte and what all keys with the prefix can take.
func (s *sim) drawLimit(prefix string) int64 {
	var most int64
	for _, p := range teamPrefixes {
		if strings.HasPrefix(p, prefix) {
			most += keysPerPrefix * teamKeyBytesMax
		}
	}
	return 1 + s.rng.Int64N(most)
}

// writeTeamKeys is one of the teamWriters. It makes a write, and another after the response or a timeout.
func (s *sim) writeTeamKeys() {
	if !s.load {
		return
	}
	next := sync.OnceFunc(func() { s.after(s.around(s.Think), s.writeTeamKeys) })
	s.after(clientTimeout, next)
	deleted := func(outcome, *state.Result) { next() }
	n := s.pick()
	put := s.teamPut()
	switch p := s.rng.IntN(100); {
	case !n.up:
		next()
	case p < 50:
		n.writeTeamValue(command(state.KindPut, put), string(put.Value), next)
	case p < 75:
		n.writeTeamValue(command(state.KindTxn, s.moveTo(put)), string(put.Value), next)
	case p < 80:
		put.Lease = 1 + s.rng.Int64N(1<<62)
		n.propose(command(state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: put.Lease, TTL: 1}), ignoreOutcome)
		n.writeTeamValue(command(state.KindPut, put), string(put.Value), next)
	case p < 97:
		n.propose(command(state.KindDeleteRange, &pb.DeleteRangeRequest{Key: put.Key}), deleted)
	default:
		prefix := s.teamPrefix()
		n.propose(command(state.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "\xff")}), deleted)
	}
}

// moveTo returns a transaction that makes the put, and then deletes another key if that exists, or else creates it.
func (s *sim) moveTo(put *pb.PutRequest) *pb.TxnRequest {
	other := s.teamPut()
	for string(other.Key) == string(put.Key) {
		other = s.teamPut()
	}
	first := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: other.Key, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}},
		Success: []*pb.RequestOp{first, {Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: other.Key}}}},
		Failure: []*pb.RequestOp{first, {Request: &pb.RequestOp_RequestPut{RequestPut: other}}},
	}
}

// writeTeamValue proposes a command that writes a value. To the ack oracle, a refusal promises that no member writes it.
func (n *member) writeTeamValue(c state.Command, value string, done func()) {
	c.PrefixReserve = n.mach.ClusterVersion() >= state.ClusterVersion5 && n.s.chance(0.1)
	n.propose(c, func(o outcome, r *state.Result) {
		if r != nil && (errors.Is(r.Err, state.ErrNoSpace) || errors.Is(r.Err, state.ErrLeaseNotFound)) {
			o = notApplied
		}
		n.s.oracle.wrote(value, o)
		done()
	})
}
