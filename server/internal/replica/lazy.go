package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// maxDeferredBytes bounds the entries that wait for one follower. So many are worth a sync of their own.
const maxDeferredBytes = 128 << 10

// commitNotifyBatch is the number of commits that are announced to a follower together, and that it applies together.
// A follower whose clients wait is notified at once.
const commitNotifyBatch = 8

// watchedMark is the Context of an acknowledgement whose sender has watches. Raft has no use for that field there.
const watchedMark = "w"

// lazyReplication delays the messages of a busy leader that no client waits for. A commit needs the quickest followers that make a quorum
// with the leader; for the others the entries of many commits are joined in one message, which is one wake-up and one sync.
// The news of a commit goes with later entries. A follower whose own clients wait, for a read or events, gets everything
// at once, and one that has proposed until that is committed.
// (The idea is the thrift of Moraru et al., SOSP 2013; see docs/internals/decisions.md.)
//
// Nothing here but withholdCommit bears on safety: raft counts acknowledgements as ever, a network may delay any message, and two appends that
// continue each other say together what one would that raft made later. Nor on liveness: [Replica.Flush] and every tick send
// all that waits, and a follower that then overtakes another one takes its place.
type lazyReplication struct {
	appends   int               // with entries, since the last tick, and some of the surplus before it
	followers []*follower       // voters that keep up, who acknowledged most first; none unless this is a busy leader
	needed    int               // of them, for a quorum
	due       []*raftpb.Message // waited, and go with the next Work
	lone      bool              // the last append is one follower's proposal, and nothing waits behind it
	watched   bool              // this member has watches
}

// follower is what lazyReplication knows of one.
type follower struct {
	id, match uint64
	told      uint64          // the commit index that it was sent last
	eager     int             // for so many ticks it gets everything at once
	writing   int             // for so many ticks it counts as one whose clients write
	proposed  bool            // since the last append
	awaits    uint64          // the last index of the append that has its newest proposal
	deferred  *raftpb.Message // nil when nothing waits
	bytes     int             // of its entries
}

// Deferred reports whether messages or proposals wait for [Replica.Flush].
func (r *Replica) Deferred() bool {
	return r.deferringProposals() || slices.ContainsFunc(r.lazy.followers, func(f *follower) bool { return f.deferred != nil })
}

// Flush has the next Work send what a busy leader has deferred. The owner calls it a moment after Deferred became true: so
// long may a follower lag, and a commit wait for a member that has stopped.
func (r *Replica) Flush() {
	r.lazy.flush()
	r.queue.urgent, r.held.urgent = r.queue.len() > 0, len(r.held.messages) > 0
}

// SetWatched tells whether somebody waits for events at this member, so that its leader defers nothing.
func (r *Replica) SetWatched(watched bool) { r.lazy.watched = watched }

// tickLazyReplication decides which followers may get their entries late, until the next tick.
func (r *Replica) tickLazyReplication() {
	p := &r.lazy
	before, surplus := p.followers, p.appends-r.cfg.BusyAppends
	p.stop()
	if r.cfg.BusyAppends == 0 || surplus < 0 || r.view.role != Leader {
		return
	}
	p.appends = min(surplus, 2*r.cfg.BusyAppends) // a stall, or two ticks at once, is not the end of the load
	p.needed = r.voters() / 2
	var keepUp []uint64
	r.node.WithProgress(func(id uint64, typ raft.ProgressType, pr tracker.Progress) {
		if id != r.cfg.ID && typ == raft.ProgressTypePeer && pr.State == tracker.StateReplicate {
			keepUp = append(keepUp, id)
		}
	})
	p.followers = slices.DeleteFunc(before, func(f *follower) bool { return !slices.Contains(keepUp, f.id) })
	for _, f := range p.followers {
		f.eager, f.writing = max(0, f.eager-1), max(0, f.writing-1)
	}
	for _, id := range keepUp {
		if p.rank(id) < 0 { // its first tick shows how quick it is, and whether its clients wait
			p.followers = append(p.followers, &follower{id: id, eager: 1})
		}
	}
}

func (p *lazyReplication) busy() bool { return len(p.followers) > 0 }

// anyEager reports whether clients have waited at some follower lately.
func (p *lazyReplication) anyEager() bool {
	return slices.ContainsFunc(p.followers, func(f *follower) bool { return f.eager > 0 || f.writing > 0 })
}

func (p *lazyReplication) rank(id uint64) int {
	return slices.IndexFunc(p.followers, func(f *follower) bool { return f.id == id })
}

func (p *lazyReplication) flush() {
	for _, f := range p.followers {
		p.due = f.release(p.due)
	}
}

// stop sends what waits, and defers nothing until the leader was busy for another tick.
func (p *lazyReplication) stop() {
	p.flush()
	p.followers, p.appends = nil, 0
}

// appended counts an append. A change of members changes who is needed.
func (p *lazyReplication) appended(entries []*raftpb.Entry) {
	p.appends++
	p.lone = false
	for _, f := range p.followers {
		if f.proposed {
			f.proposed, f.awaits, p.lone = false, entries[len(entries)-1].GetIndex(), len(entries) == 1
		}
	}
	if changesMembers(entries) {
		p.stop()
	}
}

// heard notes what a message tells of its sender, who stays eager for so many ticks if it is.
func (p *lazyReplication) heard(m *raftpb.Message, ticks int) {
	i := p.rank(m.GetFrom())
	if i < 0 {
		return
	}
	f := p.followers[i]
	switch m.GetType() {
	case raftpb.MsgProp:
		f.proposed, f.writing = true, ticks
	case raftpb.MsgReadIndex:
		f.eager = ticks
	case raftpb.MsgAppResp:
		if m.GetReject() || string(m.GetContext()) == watchedMark {
			f.eager = ticks
		}
		if !m.GetReject() {
			f.match = max(f.match, m.GetIndex())
		}
		for ; i > 0 && p.followers[i-1].match < f.match; i-- {
			p.followers[i-1], p.followers[i] = f, p.followers[i-1]
		}
	}
}

// filter returns what is to be sent now, of messages and of what waits.
func (p *lazyReplication) filter(messages []*raftpb.Message) []*raftpb.Message {
	out := messages[:0] // each adds one at most, so none is overwritten before it is read
	for _, m := range messages {
		if p.watched && m.GetType() == raftpb.MsgAppResp {
			m.Context = []byte(watchedMark)
		}
		i := p.rank(m.GetTo())
		if i < 0 || m.GetType() != raftpb.MsgApp {
			out = append(out, m)
			continue
		}
		f := p.followers[i]
		if !f.continuedBy(m) {
			out = f.release(out)
		}
		f.join(m)
	}
	needed := p.needed
	if p.lone && slices.ContainsFunc(p.followers[min(needed, len(p.followers)):], (*follower).owed) {
		needed-- // it has to write the entry before its clients are answered, and so stands in for a quicker one
	}
	for i, f := range p.followers {
		if f.waits() || f.bytes >= maxDeferredBytes || i < needed && f.lacksUncommitted() {
			f.withholdCommit()
			out = f.release(out)
		}
	}
	if len(p.due) > 0 {
		out, p.due = append(p.due, out...), nil
	}
	return out
}

// owed reports whether the follower has yet to be told that its proposal is committed.
func (f *follower) owed() bool { return f.told < f.awaits }

// waits reports whether clients of the follower wait for what it gets.
func (f *follower) waits() bool { return f.eager > 0 || f.owed() }

// lacksUncommitted reports whether entries wait for the follower that are not committed without it.
func (f *follower) lacksUncommitted() bool {
	n := uint64(len(f.deferred.GetEntries()))
	return n > 0 && f.deferred.GetIndex()+n > f.deferred.GetCommit()
}

// withholdCommit takes the news of a few commits out of the deferred message, as the follower would apply them before it
// writes. The next commit or heartbeat brings it again. To know less is safe, with one exception: who has a change of
// members must know that the one before it is committed, or it could campaign with a quorum that is two changes old.
func (f *follower) withholdCommit() {
	if m := f.deferred; !f.waits() && m.GetCommit() < f.told+commitNotifyBatch && !changesMembers(m.GetEntries()) {
		m.Commit = new(min(f.told, m.GetCommit()))
	}
}

func changesMembers(entries []*raftpb.Entry) bool {
	return slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal })
}

// continuedBy reports whether m begins where the deferred message ends, and that has room.
func (f *follower) continuedBy(m *raftpb.Message) bool {
	d := f.deferred
	return d != nil && f.bytes+dataBytes(m) <= maxAppendBytes &&
		d.GetTerm() == m.GetTerm() && d.GetIndex()+uint64(len(d.GetEntries())) == m.GetIndex()
}

// join defers m, which continues what is deferred, if anything is.
func (f *follower) join(m *raftpb.Message) {
	f.bytes += dataBytes(m)
	if len(f.deferred.GetEntries()) == 0 {
		m.Entries = slices.Clip(m.Entries) // what is behind them is the log's
		f.deferred = m
		return
	}
	f.deferred.Entries, f.deferred.Commit = append(f.deferred.Entries, m.Entries...), m.Commit
}

// release appends what is deferred to out.
func (f *follower) release(out []*raftpb.Message) []*raftpb.Message {
	if f.deferred != nil {
		out, f.told = append(out, f.deferred), f.deferred.GetCommit()
	}
	f.deferred, f.bytes = nil, 0
	return out
}

func dataBytes(m *raftpb.Message) (n int) {
	for _, e := range m.GetEntries() {
		n += len(e.GetData())
	}
	return n
}
