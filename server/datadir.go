package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
)

// listsPeers reports whether the settings tell an Empty member of others to ask.
func (c Config) listsPeers() bool {
	listed, _ := cluster.Parse(c.InitialCluster) // nil if there is none
	return len(listed) > 1 || c.Membership.Discovery.wanted() || c.Membership.DNS.wanted()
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
