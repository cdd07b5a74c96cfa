package sim

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Transition is a step of one member after which its memory, its disk and its peers disagree for a moment.
type Transition int

// The transitions.
const (
	Campaigned        Transition = iota // it has raised its term as a candidate
	Voted                               // it sends a vote
	Elected                             // it has won
	Transferred                         // it is sent the leader's request to take over
	Truncating                          // it begins to overwrite entries
	ChangeAppending                     // it begins to write a membership change
	ChangeApplied                       // it has applied one
	Leaving                             // it has learned of its own removal
	RemovalAcked                        // it acknowledges a removal
	SnapshotReceived                    // it has received a checkpoint
	SnapshotInstalled                   // it has installed one, and its WAL is still the old one
	Checkpointed                        // it has saved a checkpoint
	Restarted                           // it has recovered
	transitions
)

// transitionTable has each transition's name, and the highest chance of a strike after it that a seed draws. Frequent
// transitions have a low one, so that the cluster still makes progress.
var transitionTable = [transitions]struct {
	name      string
	maxChance float64
}{
	Campaigned:        {"a campaign", 0.7},
	Voted:             {"a vote", 0.3},
	Elected:           {"an election", 0.7},
	Transferred:       {"a transfer", 0.8},
	Truncating:        {"a truncation", 0.8},
	ChangeAppending:   {"an appended change", 0.1},
	ChangeApplied:     {"an applied change", 0.2},
	Leaving:           {"the news of a removal", 1},
	RemovalAcked:      {"an acknowledged removal", 1},
	SnapshotReceived:  {"a received snapshot", 0.5},
	SnapshotInstalled: {"an installed snapshot", 0.5},
	Checkpointed:      {"a checkpoint", 0.04},
	Restarted:         {"a restart", 0.1},
}

// Strike is a fault that hits several members at the same moment.
type Strike int

// The strikes.
const (
	PowerCut Strike = iota
	ProcessCrash
	DiskStall
	Pause
	Partition // between those that are hit and the others
	strikes
)

// Aim says which strikes follow which transitions. Any strike may follow any transition.
type Aim struct {
	After   [transitions]float64 // the chance of a strike
	Strikes []Strike             // to draw from
	Spread  float64              // the chance that a strike hits other members too, or instead
	Repeat  float64              // the chance that another strike follows a strike
	Cascade float64              // the chance of a strike at any transition of a member that is under one
	Lasts   time.Duration        // mean
}

// passed is called at each transition. Strikes cascade: a member that gets to a transition while it is under one may
// meet the next.
func (n *member) passed(t Transition) {
	s := n.s
	if s.faulty && (s.chance(s.After[t]) || s.now < n.struckUntil && s.chance(s.Cascade)) {
		s.counts.StrikesAfter[t]++
		n.struckUntil = s.now + s.Lasts
		s.aimAt(n)
	}
}

// sending finds the transitions in a message.
func (n *member) sending(m *raftpb.Message) {
	switch {
	case grantsVote(m):
		n.passed(Voted)
	case m.GetType() == raftpb.MsgTimeoutNow:
		n.s.nodes[m.GetTo()-1].passed(Transferred)
	}
}

func grantsVote(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgVoteResp && !m.GetReject() }

// appending finds the transitions in a write that begins.
func (n *member) appending(b wal.Batch) {
	if len(b.Entries) > 0 && b.Entries[0].GetIndex() <= n.ledger.last.index {
		n.passed(Truncating)
	}
	if hasChange(b.Entries) {
		n.passed(ChangeAppending)
	}
}

// aimAt strikes at once, or after about one or a few steps of the protocol, each a message and a sync.
func (s *sim) aimAt(n *member) {
	steps := []time.Duration{0, 0, 1, 4}[s.rng.IntN(4)]
	s.after(s.around(steps*(s.Delay+s.Sync)), func() {
		if !s.faulty {
			return
		}
		s.strike(s.Strikes[s.rng.IntN(len(s.Strikes))], s.victims(n))
		if s.chance(s.Repeat) {
			s.aimAt(n)
		}
	})
}

// victims returns the member alone, all members, all others, or some.
func (s *sim) victims(n *member) []*member {
	if !s.chance(s.Spread) {
		return []*member{n}
	}
	spared := []func(*member) bool{
		func(*member) bool { return false },
		func(*member) bool { return false },
		func(other *member) bool { return other == n },
		func(other *member) bool { return other != n && s.chance(0.5) },
	}[s.rng.IntN(4)]
	return slices.DeleteFunc(slices.Clone(s.nodes), func(other *member) bool { return other.gone || spared(other) })
}

// strike hits all victims now. Except from a partition, each recovers in its own time.
func (s *sim) strike(kind Strike, victims []*member) {
	s.note("strike", uint64(kind), uint64(len(victims)))
	if kind == Partition {
		s.cutLinks(s.Lasts, func(a, b *member) bool { return slices.Contains(victims, a) != slices.Contains(victims, b) })
		return
	}
	for _, n := range victims {
		switch kind {
		case PowerCut, ProcessCrash:
			s.crashBy(kind, n, s.Lasts)
		case DiskStall:
			s.stallDiskOf(n, s.around(s.Lasts))
		case Pause:
			s.pauseFor(n, s.around(s.Lasts))
		}
	}
}
