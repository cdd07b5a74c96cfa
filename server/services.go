package server

import (
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// etcdVersion is the version of etcd whose API is served. Clients switch
	// features on by it.
	etcdVersion = "3.7.3"
	// storageVersion is the version of etcd's storage schema that the
	// checkpoint has.
	storageVersion = "3.7.0"
)

// Hub implements rpc.WatchBackend.
func (b backend) Hub() *watch.Hub { return b.hub }

// Leaderless implements rpc.WatchBackend.
func (b backend) Leaderless() <-chan struct{} { return b.leadership.absence() }

// Stopping implements rpc.WatchBackend.
func (b backend) Stopping() <-chan struct{} { return b.stopping }

// Members implements rpc.Node.
func (b backend) Members() []state.Member {
	var members []state.Member
	b.store.with(func(m *state.Machine) { members = m.Members() })
	return members
}

// Status implements rpc.Node.
func (b backend) Status() rpc.Status {
	s := b.Server
	total, _ := s.keeper.size()
	st := rpc.Status{
		Leader: s.leader.Load(), Term: s.term.Load(), Applied: s.store.applied.Load(),
		FileBytes: total, LiveBytes: s.liveBytes.Load(), QuotaBytes: s.cfg.QuotaBytes,
		EtcdVersion: etcdVersion, DataVersion: storageVersion, Learner: s.learner.Load(),
	}
	s.store.with(func(m *state.Machine) {
		st.Alarms, st.Downgrade = m.Alarms(), m.Downgrade()
		for _, member := range m.Members() {
			st.Learner = st.Learner || member.ID == s.identity.MemberID && member.Learner
		}
	})
	commit := make(chan uint64, 1)
	s.loop.do(func(r *replica.Replica) { commit <- r.Status().Commit })
	select {
	case st.Commit = <-commit:
	case <-s.stopped.Done():
	}
	return st
}
