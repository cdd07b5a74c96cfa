package server

import (
	"context"

	"github.com/latchkey-go/latchkey/internal/release"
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
func (s *server) Hub() *watch.Hub { return s.hub }

// Leaderless implements rpc.WatchBackend.
func (s *server) Leaderless() <-chan struct{} { return s.node.Leaderless() }

// Stopping implements rpc.WatchBackend.
func (s *server) Stopping() <-chan struct{} { return s.stopping }

// Members implements rpc.Node.
func (s *server) Members() []state.Member { return s.store.Members() }

// Status implements rpc.Node.
func (s *server) Status() rpc.Status {
	total, _ := s.dir.Checkpoint.Size()
	st := rpc.Status{
		Leader: s.node.Leader(), Term: s.node.Term(), Applied: s.store.Applied(),
		FileBytes: total, LiveBytes: s.store.LiveBytes(), QuotaBytes: s.cfg.QuotaBytes,
		EtcdVersion: etcdVersion, DataVersion: storageVersion, Learner: s.cluster.Learner(),
		LatchkeyVersion: release.Version, ClusterVersion: s.ClusterVersion(),
		BackupInterval: s.cfg.Backups.Interval, Certificates: s.security.expiries(), Connected: s.cluster.ConnectedMembers(),
	}
	if s.backups != nil {
		b := s.backups.Status()
		st.HasBackup, st.BackupAge = b.Exists, b.Age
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

func (s *server) ID() uint64 { return s.identity.MemberID }

func (s *server) InstalledCheckpoints() int64 { return s.installed.Load() }

func (s *server) HasLeader() bool { return s.node.Leader() != 0 }

func (s *server) WaitLeader(ctx context.Context) (uint64, error) { return s.node.WaitLeader(ctx) }

func (s *server) ClusterVersion() int { return int(s.cluster.Version()) }

// Learner implements rpc.MemberState.
func (s *server) Learner() bool { return s.cluster.Learner() }
