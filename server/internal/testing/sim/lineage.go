package sim

import (
	"bytes"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The oracles of a run with [Mistakes]. Such a run has many histories, which form a tree. The oracles know it from the
// entries alone, not from identities or timelines.

// link is an entry with commands, and through before the history that it continues.
type link struct {
	before *link
	index  uint64
}

// continues reports whether l is earlier or a later state of it.
func (l *link) continues(earlier *link) bool {
	for l != nil && l != earlier {
		l = l.before
	}
	return l == earlier
}

// entryKey names an entry. Only a membership change can be proposed in two histories, and its batch tells the two apart.
type entryKey struct {
	index    uint64
	term     uint64 // a dropped command may be proposed again at the same index
	commands string
	batch    string // of a membership change: it names the start that proposed it
}

func (op *operator) leads(uint64, *member) {}

func (op *operator) elected(*member, replica.Status) { op.s.counts.Elections++ }

// applying checks that every member applies an entry after the same history.
func (op *operator) applying(n *member, e replica.Entry, _ []state.Command) {
	if len(e.Commands) == 0 {
		return
	}
	key := entryKey{index: e.Index, term: e.Term, commands: string(bytes.Join(e.Commands, nil)), batch: string(e.ConfChange.GetContext())}
	l := op.entries[key]
	if l == nil {
		l = &link{before: n.history, index: e.Index}
		op.entries[key] = l
		op.s.counts.Entries++
		op.s.note("apply", n.id, e.Index, e.Term)
	}
	if l.before != n.history {
		op.s.violate("lineage", "member %d applies entry %d of another history than its own", n.id, e.Index)
	}
	n.history = l
}

func (op *operator) applied(n *member, e replica.Entry) {
	if e.ConfChange != nil {
		op.noteReusedDirectories(n)
	}
	_ = n.cluster.guard.Follow(n.mach.Members()) // its save cannot fail
}

// loaded checks that a checkpoint continues what the process had applied.
func (op *operator) loaded(n *member) {
	if !n.store.history.continues(n.history) {
		op.s.violate("lineage", "member %d installs a checkpoint of another history than its own", n.id)
	}
	n.history = n.store.history
	if n.cluster.guard != nil {
		op.applied(n, replica.Entry{})
	}
}

// stopping checks that a member with keys is told that it has lost data only if its directory was tampered with.
func (op *operator) stopping(n *member, verdict identity.Verdict, reason error) {
	op.s.counts.Stops++
	op.s.note("stop", n.id, uint64(verdict))
	if verdict == identity.Lost && !n.tampered && n.store.revision > 1 {
		op.s.violate("survivor", "member %d, which has all its data, is marked: %v", n.id, reason)
	}
	n.told = n.told || verdict != identity.Lost
}

// wrote checks that a member acknowledges nothing once it was told of its removal, and that all writes are in one
// history unless the manual allows two.
func (op *operator) wrote(n *member, o outcome) {
	if o != applied {
		return
	}
	op.s.counts.Acked++
	if n.told {
		op.s.violate("removed", "member %d acknowledges a write after it was told of its removal", n.id)
	}
	if n.history.continues(op.acked) {
		op.acked = n.history
	} else if !op.mayFork && !op.acked.continues(n.history) {
		op.s.violate("single", "member %d acknowledges a write in a second history", n.id)
	}
}

// founding checks that a member does not found a cluster beside a listed peer that has other data.
func (op *operator) founding(n *member) {
	for _, h := range op.s.hostsOf(n.mach.Members()) {
		o := h.member
		otherData := h.hasHistory() || o.store.revision > 1 && o.files.clusterID != n.files.clusterID
		if o != n && otherData && (op.s.WaitForAll || n.dials(o) && (o.up || o.loading)) {
			op.s.violate("founding", "member %d may found a cluster, although member %d has other data", n.id, o.id)
		}
	}
	op.acked = nil // no founder has the old history any more
	if slices.ContainsFunc(op.hosts[op.s.Members:], (*host).hasHistory) {
		op.mayFork = true // a host that no founder lists has it
	}
}

// joining checks that a host without a history does not join under an id that has run, as far as its informant knows.
func (op *operator) joining(h *host, d identity.Decision) {
	informant := op.s.nodes[d.Cluster.MemberID-1]
	if identity.HasRun(identity.View{Members: informant.mach.Members()}.Member(d.As.ID)) {
		op.s.violate("founding", "host %d joins as member %d, which has run before", h.address, d.As.ID)
	}
}

// forcing checks that a member is not forced beside a leader of its history.
func (op *operator) forcing(n *member) {
	for _, m := range n.mach.Members() {
		o := op.s.nodes[m.ID-1]
		if o.up && o.leads() && o.cluster.ready && n.reaches(o) && n.history != nil && o.history.continues(n.history) {
			op.s.violate("force", "member %d is forced while member %d leads its cluster", n.id, o.id)
		}
	}
}
