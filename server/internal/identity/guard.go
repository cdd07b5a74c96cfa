package identity

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// ErrMixedLog means that a member's log began in another cluster than the one that it has joined.
var ErrMixedLog = errors.New("the log belongs to another cluster")

// ID is a cluster's identity. Zero is none.
type ID uint64

// NewID returns a random ID.
func NewID() ID {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return ID(max(1, binary.BigEndian.Uint64(b[:])))
}

// String returns the ID in hexadecimal, or "none".
func (id ID) String() string {
	if id == 0 {
		return "none"
	}
	return fmt.Sprintf("%016x", uint64(id))
}

// Former describes the clusters that a cluster has replaced by force.
type Former struct {
	// IDs are their identities, oldest first.
	IDs []ID `json:"ids"`
	// Members are those that had run in the last of them.
	Members []uint64 `json:"members"`
}

// formerMax limits Former.IDs.
const formerMax = 16

// Record is what a directory stores about its cluster's identity. It is immutable.
type Record struct {
	ID     ID     `json:"id"`
	Former Former `json:"former,omitzero"`
	// Pending says that ID was learned from a peer, and that the log is not yet known to belong to it.
	Pending bool `json:"pending,omitempty"`
	// Advance says that the directory was restored, and that the first leader is to raise the revision.
	Advance bool `json:"advance,omitempty"`
}

// Forced returns the record of a new cluster that replaces r's, which has these members.
func (r Record) Forced(members []state.Member) Record {
	ids := append(slices.Clone(r.Former.IDs), r.ID)
	former := Former{IDs: ids[max(0, len(ids)-formerMax):]}
	for _, m := range members {
		if HasRun(m) {
			former.Members = append(former.Members, m.ID)
		}
	}
	return Record{ID: NewID(), Former: former}
}

// Confirmed reports whether the member has an identity to which its log belongs.
func (r Record) Confirmed() bool { return r.ID != 0 && !r.Pending }

// Guard holds a member's Record. Its methods are safe for concurrent use. An error of one of them must end the member.
type Guard struct {
	save   func(Record) error
	record atomic.Pointer[Record] // replaced with mu held
	logged atomic.Uint64          // the ID of the last Identify entry that was written to the log

	mu sync.Mutex // held while a record is saved
}

// NewGuard returns the Guard of a member that has stored r and has these entries in its log. save must be durable.
func NewGuard(r Record, log []*raftpb.Entry, save func(Record) error) (*Guard, error) {
	g := &Guard{save: save}
	g.record.Store(&r)
	return g, g.Logged(log)
}

// Record returns the stored record.
func (g *Guard) Record() Record { return *g.record.Load() }

// update stores what change makes of the record, if that differs.
func (g *Guard) update(change func(Record) Record) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	old := g.Record()
	r := change(old)
	if r.ID == old.ID && r.Pending == old.Pending {
		return nil
	}
	if err := g.save(r); err != nil {
		return fmt.Errorf("store the cluster's identity: %w", err)
	}
	g.record.Store(&r)
	return nil
}

// confirm stores id, which is committed in the history of this member's log, unless the member has another one.
func (g *Guard) confirm(id ID) error {
	return g.update(func(r Record) Record {
		if r.ID != 0 && r.ID != id {
			return r
		}
		return Record{ID: id, Former: r.Former}
	})
}

// InLog returns the ID that the last Identify command among the entries proposes, or zero.
func InLog(entries []*raftpb.Entry) (id ID) {
	for _, raw := range entries {
		e, _ := replica.Decode(raw) // the applier reports a malformed entry
		for _, c := range e.Commands {
			id = cmp.Or(ID(state.IdentityIn(c)), id)
		}
	}
	return id
}

// Logged is told the entries that were written to the log.
func (g *Guard) Logged(entries []*raftpb.Entry) error {
	if g.Record().Confirmed() {
		return nil
	}
	if id := InLog(entries); id != 0 {
		g.logged.Store(uint64(id))
	}
	if id := ID(g.logged.Load()); id != 0 && id == g.Record().ID {
		return g.confirm(id)
	}
	return nil
}

// Applying is told the commands of each committed entry before they are applied.
func (g *Guard) Applying(commands []state.Command) error {
	for i := range commands {
		id, ok := commands[i].Request.(state.Identify)
		if !ok {
			continue
		}
		if err := g.confirm(ID(id)); err != nil {
			return err
		}
		if own := g.Record().ID; own != ID(id) {
			return fmt.Errorf("%w: it founds cluster %s, and this member has joined cluster %s; start it with an empty data-dir",
				ErrMixedLog, ID(id), own)
		}
	}
	return nil
}

// Follow is told each applied membership. A pending member has no entry that publishes a member (invariant 5), so a
// state that has one came from a leader with its ID.
func (g *Guard) Follow(members []state.Member) error {
	if r := g.Record(); r.Pending && slices.ContainsFunc(members, HasRun) {
		return g.confirm(r.ID)
	}
	return nil
}

// Adopt stores the identity of other, after Judge has returned Adopt.
func (g *Guard) Adopt(self Self, other View) error {
	return g.update(func(r Record) Record {
		if r.ID != 0 {
			return r
		}
		return Record{ID: other.ID, Former: other.Former, Pending: self.Blank() && ID(g.logged.Load()) != other.ID}
	})
}

// Sign puts the member's ID, or zero, into messages that are about to be sent. It uses the field Vote, which raft
// reads only in messages to its own storage.
func (g *Guard) Sign(ms []*raftpb.Message) {
	id := new(uint64)
	if r := g.record.Load(); !r.Pending {
		id = (*uint64)(&r.ID)
	}
	for _, m := range ms {
		m.Vote = id
	}
}

// Admit reports whether raft may have a received message (invariant 3). If not, the two members should compare their
// views, after which one of them may have adopted the other's identity.
func (g *Guard) Admit(m *raftpb.Message) (bool, error) {
	own, sender := g.record.Load().ID, ID(m.GetVote())
	switch {
	case own == sender, !leadsOrCampaigns(m.GetType()):
		return true, nil
	case own == 0 && sender == ID(g.logged.Load()):
		err := g.confirm(sender)
		return g.Record().ID == sender, err
	}
	return false, nil
}

// leadsOrCampaigns reports whether a message can change the receiver's log or vote unasked. All others respond to the
// receiver's own messages, or go to it as the leader that the sender has admitted.
func leadsOrCampaigns(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow, raftpb.MsgVote, raftpb.MsgPreVote:
		return true
	default:
		return false
	}
}
