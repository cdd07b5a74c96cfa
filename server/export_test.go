package server

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// SetQuotaHold sets how long a raised NOSPACE alarm is on at least.
func SetQuotaHold(c *Config, d time.Duration) { c.Checks.hold = d }

// CountLoopback has wrong passwords counted that come from loopback addresses.
func CountLoopback(c *Config) { c.Auth.loopback = true }

// DefaultKeepAliveMinTime is how often a client may ping unless configured.
const DefaultKeepAliveMinTime = defaultKeepAliveMinTime

// Resolver is what a member asks the DNS by.
type Resolver interface {
	LookupSRV(ctx context.Context, service, proto, name string) (cname string, records []*net.SRV, err error)
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// SetResolver has a member ask another DNS.
func SetResolver(c *Config, r Resolver) { c.Membership.resolver = r }

// AwaitClusterVersion returns once the member has applied the cluster version.
func AwaitClusterVersion(ctx context.Context, public *Server, version int) error {
	s := public.control.(*server)
	for int(s.cluster.Version()) < version {
		if err := s.node.Confirm(ctx); err != nil {
			return err
		}
		backoff.Sleep(ctx, time.Millisecond)
	}
	return nil
}

// Probe waits until the member is connected to its peers, and runs the round of pings that it runs every few seconds.
func Probe(ctx context.Context, public *Server) error {
	s := public.control.(*server)
	for _, m := range s.cluster.Members() {
		for m.ID != s.ID() {
			if _, up := s.peers.Active(m.ID); up || !backoff.Sleep(ctx, time.Millisecond) {
				break
			}
		}
	}
	s.cluster.ProbeAll(ctx)
	return ctx.Err()
}

// DuringApply runs f while the store is locked, as by a long apply.
func DuringApply(s *Server, f func()) { s.control.(*server).store.With(func(*state.Machine) { f() }) }

// PauseApplier keeps a member from applying entries until resume delivers.
func PauseApplier(s *Server, resume <-chan time.Time) {
	s.control.(*server).node.BetweenBatches(func() { <-resume })
}

// DuringLoad has a member call f before it opens its WAL.
func DuringLoad(c *Config, f func()) { c.files = &loadingFS{FS: disk.OS(), f: sync.OnceFunc(f)} }

type loadingFS struct {
	disk.FS
	f func()
}

func (l *loadingFS) List(dir string) ([]string, error) {
	l.f()
	return l.FS.List(dir)
}

// AwaitLossOfLeader returns once the member knows no leader.
func AwaitLossOfLeader(public *Server) {
	s := public.control.(*server)
	for tenure := s.node.Tenure(); s.HasLeader(); tenure = s.node.Tenure() {
		<-tenure.Done()
	}
}

// Methods returns the full names of a member's own gRPC methods.
func Methods(s *Server) []string { return s.control.(*server).api.registry.Methods() }

// BudgetStats returns what clients hold at a member.
func BudgetStats(s *Server) admission.Stats { return s.control.(*server).api.budget.Stats() }

// FailListings has a member's listings of its WAL fail with what f returns, unless that is nil.
func FailListings(c *Config, f func() error) { c.files = failingListFS{FS: disk.OS(), f: f} }

type failingListFS struct {
	disk.FS
	f func() error
}

func (l failingListFS) List(dir string) ([]string, error) {
	if err := l.f(); err != nil {
		return nil, err
	}
	return l.FS.List(dir)
}
