package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// refuseBesideEtcd stops a member that would found an empty cluster in its default directory while etcd's default
// directory for the same name holds data. c is the configuration as given, without defaults.
func refuseBesideEtcd(c Config) error {
	if c.DataDir != "" || c.InitialClusterState == "existing" {
		return nil
	}
	c = c.withDefaults()
	etcd := c.Name + ".etcd"
	if datadir.HasMember(c.DataDir) || !datadir.HasMember(etcd) {
		return nil
	}
	advice := "take a snapshot of etcd and run `latchkey snapshot restore`"
	if datadir.IsUsable(etcd) {
		advice = "start with data-dir " + etcd
	}
	return fmt.Errorf("%s holds data, but the default data-dir %s is empty: to keep that data, %s; to start empty, set data-dir to %s",
		etcd, c.DataDir, advice, c.DataDir)
}

// anchored returns a path that leads to dir even after the program has changed its working directory. It returns dir if
// the process may not follow the working directory's path, as after sudo in another user's home.
//
// filepath.Abs would keep the links in $PWD, which changes the meaning of "..".
func anchored(dir string) string {
	if filepath.VolumeName(dir) != "" || os.IsPathSeparator(dir[0]) {
		return dir
	}
	working, err := os.Getwd()
	if err != nil {
		return dir
	}
	working, err = filepath.EvalSymlinks(working)
	if err != nil {
		return dir
	}
	return filepath.Join(working, dir)
}

// openDir opens the data directory, and bootstraps the member if it is new.
func (s *server) openDir(ctx context.Context) (rec *datadir.Recovered, err error) {
	m := s.cfg.Membership
	if (m.Discovery.wanted() || m.DNS.wanted()) && datadir.HasMember(s.cfg.DataDir) {
		s.log.Info("discovery is not needed: this member has data", "data-dir", s.cfg.DataDir)
	}
	s.dir, rec, err = datadir.Open(datadir.Config{
		Path: s.cfg.DataDir, FS: s.cfg.files, ListsPeers: s.cfg.listsPeers(), Force: s.forceCheck(ctx), Logger: s.log,
		Bootstrap: func(known []state.Member) (datadir.Seed, error) { return s.bootstrap(ctx, known) }, Founders: cluster.Founders,
		QuotaBytes: s.cfg.QuotaBytes,
	})
	if err != nil {
		return nil, err
	}
	if err := s.checkRestored(ctx, rec); err != nil {
		return nil, errors.Join(err, s.dir.Close())
	}
	return rec, nil
}

// bootstrap determines the identity of a member without data. A discovered initial-cluster replaces the configured one.
func (s *server) bootstrap(ctx context.Context, known []state.Member) (datadir.Seed, error) {
	c := s.cfg
	m := s.cfg.Membership
	b := cluster.BootstrapConfig{
		Founder:  datadir.Founder{Name: c.Name, PeerURLs: s.listeners.advertisePeers(c), InitialCluster: c.InitialCluster, Token: c.InitialClusterToken},
		Existing: c.InitialClusterState == "existing", Known: known, PeersBound: c.Sockets.Peer != nil,
		DNS:       m.DNS.records(),
		Discovery: cluster.Discovery{Token: m.Discovery.Token, Endpoints: m.Discovery.Endpoints, Connect: m.Discovery.client},
		Resolver:  m.resolver, Network: s.peerNetwork(), Logger: s.log,
	}
	seed, err := b.Bootstrap(ctx)
	s.cfg.InitialCluster = b.InitialCluster
	return seed, err
}

// forceCheck returns the check that precedes ForceNewCluster, or nil without that setting.
func (s *server) forceCheck(ctx context.Context) func(identity.Self) error {
	if !s.cfg.Membership.ForceNewCluster {
		return nil
	}
	c := cluster.ForceConfig{Name: s.cfg.Name, InitialCluster: s.cfg.InitialCluster, Network: s.peerNetwork(), Logger: s.log}
	return func(self identity.Self) error { return c.CheckForce(ctx, self) }
}

// checkRestored refuses a restored directory that was made for another member or cluster than the settings describe.
func (s *server) checkRestored(ctx context.Context, rec *datadir.Recovered) error {
	if !rec.Stored.Restored() {
		return nil
	}
	m := s.cfg.Membership
	settings := cluster.RestoredSettings{
		InitialCluster: s.cfg.InitialCluster, Discovers: m.Discovery.wanted() || m.DNS.wanted(), Resolver: m.resolver,
	}
	if s.cfg.Name != defaultName || s.cfg.InitialCluster != "" {
		settings.Name = s.cfg.Name
	}
	if err := settings.Check(ctx, rec.Machine.Members(), s.dir.Identity.MemberID); err != nil {
		return fmt.Errorf("%w: %s %w", ErrForeignDataDir, s.cfg.DataDir, err)
	}
	return nil
}

// fallenBack is the reason for the end of a founder that has taken no part in raft.
type fallenBack struct {
	error
	next *datadir.Seed // replaces its seed; nil for none
}

func (f fallenBack) Unwrap() error { return f.error }

// fallBack ends a founder whose seed is of no use.
func (s *server) fallBack(next *datadir.Seed, reason error) {
	if next != nil {
		s.log.Info("joining the running cluster, which expects a member at this one's peer URLs")
		s.end(fallenBack{reason, next})
		return
	}
	if errors.Is(reason, ErrStartedBefore) {
		reason = fmt.Errorf("%w: %w", ErrDataLost, reason)
	}
	s.fail(fallenBack{reason, nil})
}

// closeDir closes the data directory of a member that has ended.
func (s *server) closeDir() error {
	if f, ok := errors.AsType[fallenBack](context.Cause(s.stopped)); ok {
		return s.dir.FallBack(f.next)
	}
	return s.dir.Close()
}
