package server

import (
	"context"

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
func (b backend) Leaderless() <-chan struct{} { return b.node.Leaderless() }

// Stopping implements rpc.WatchBackend.
func (b backend) Stopping() <-chan struct{} { return b.stopping }

// Members implements rpc.Node.
func (b backend) Members() []state.Member { return b.store.Members() }

// Status implements rpc.Node.
func (b backend) Status() rpc.Status {
	s := b.Server
	total, _ := s.dir.Checkpoint.Size()
	st := rpc.Status{
		Leader: s.node.Leader(), Term: s.node.Term(), Applied: s.store.Applied(),
		FileBytes: total, LiveBytes: s.store.LiveBytes(), QuotaBytes: s.cfg.QuotaBytes,
		EtcdVersion: etcdVersion, DataVersion: storageVersion, Learner: s.cluster.Learner(),
	}
	s.store.With(func(m *state.Machine) {
		st.Alarms, st.Downgrade = m.Alarms(), m.Downgrade()
		for _, member := range m.Members() {
			st.Learner = st.Learner || member.ID == s.identity.MemberID && member.Learner
		}
	})
	if raft, err := s.node.Status(s.stopped); err == nil {
		st.Commit = raft.Commit
	}
	return st
}

// ID returns the member's id, which is in every response header.
func (s *Server) ID() uint64 { return s.identity.MemberID }

// InstalledCheckpoints returns how many snapshots from the leader this member
// has installed since it started, because its log was too far behind.
func (s *Server) InstalledCheckpoints() int64 { return s.installed.Load() }

// HasLeader reports whether the member knows a leader now.
func (s *Server) HasLeader() bool { return s.node.Leader() != 0 }

// WaitLeader returns the id of the member that leads, once one does.
func (s *Server) WaitLeader(ctx context.Context) (uint64, error) { return s.node.WaitLeader(ctx) }

// ClusterVersion returns the highest version of commands and file formats that all members of the cluster support, as
// far as this member has applied the log. It only rises; a build that does not support it cannot be a member any more.
func (s *Server) ClusterVersion() int { return int(s.cluster.Version()) }

// Learner implements rpc.Node.
func (b backend) Learner() bool { return b.cluster.Learner() }
