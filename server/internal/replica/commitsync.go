package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// queueApply queues committed entries for Work.Apply. If a restart must not forget one of them, they wait for a sync: raft
// has put their commit index into this Work's Append or an earlier one. See Durability in the package comment.
func (r *Replica) queueApply(a *Apply, now view, w *Work) {
	if slices.ContainsFunc(a.Entries, r.needsDurableCommit) {
		if w.Append == nil {
			w.Append = r.newAppend(new(raftpb.Message), now)
		}
		w.Append.Sync = true
		a.afterAppend = w.Append.number
	}
	r.toApply = append(r.toApply, a)
}

func (r *Replica) needsDurableCommit(e Entry) bool {
	if e.ConfChange != nil {
		return true
	}
	return r.cfg.NeedsDurableCommit != nil && slices.ContainsFunc(e.Commands, r.cfg.NeedsDurableCommit)
}

// nextApply removes the oldest queued Apply and returns it, or nil if there is none or it still waits for its sync.
func (r *Replica) nextApply() *Apply {
	if len(r.toApply) == 0 || r.toApply[0].afterAppend > r.appends.back {
		return nil
	}
	a := r.toApply[0]
	r.toApply = slices.Delete(r.toApply, 0, 1)
	return a
}
