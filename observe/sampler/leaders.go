package sampler

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

const (
	// leaderLeasesMax limits the leases of leaders that are followed.
	leaderLeasesMax = 200
	// expiryMargin is how long before its expiry a lease is read. From then on it is read every expiryPoll.
	expiryMargin = 2 * time.Second
	expiryPoll   = 500 * time.Millisecond
	// leaseTimeout limits one read of a lease, and leaseRetry is the pause after one that failed.
	leaseTimeout = 2 * time.Second
	leaseRetry   = 5 * time.Second
)

// expiresWith reports whether a lease is about to expire with the key attached. A session renews within a third of its TTL,
// so it never gets below half.
func expiresWith(lease client.LeaseInfo, key string) bool {
	atMost := lease.TTL + time.Second // the server rounds down
	return lease.TTL <= expiryMargin && atMost <= lease.Granted/2 && slices.Contains(lease.Keys, key)
}

// followedLease is a lease that is read whenever it would soon expire.
type followedLease struct {
	stop context.CancelFunc
	last atomic.Pointer[client.LeaseInfo] // nil before the first read, and zero after an error
}

// follow reads the lease until it is gone or ctx ends.
func (f *followedLease) follow(ctx context.Context, c *client.Client, id client.LeaseID) {
	for {
		reading, cancel := context.WithTimeout(ctx, leaseTimeout)
		lease, err := c.TimeToLive(reading, id)
		cancel()
		if errors.Is(err, client.ErrLeaseNotFound) {
			return
		}
		f.last.Store(&lease)
		pause := max(lease.TTL-expiryMargin, expiryPoll)
		if err != nil {
			pause = leaseRetry
		}
		if !backoff.Sleep(ctx, pause) {
			return
		}
	}
}

// leader is the leader of an election in one scan.
type leader struct {
	key        string
	lease      *followedLease
	afterCrash bool // the leader in the scan before had crashed
}

// crashed reports whether the leader's lease was about to expire when it was last read. A leader that was gone before the
// first read counts as its predecessor does, because candidates that crash together lead in turn until their leases expire.
func (l leader) crashed() bool {
	if l.lease == nil {
		return false
	}
	if last := l.lease.last.Load(); last != nil {
		return expiresWith(*last, l.key)
	}
	return l.afterCrash
}

// leaders tells a leader's crash from an orderly end. Both delete the same keys, but only in a crash does the lease run
// down first. One goroutine uses it.
type leaders struct {
	client *client.Client
	tasks  *tasks

	byElection map[string]leader
	leases     map[client.LeaseID]*followedLease
}

// next follows the leaders of another scan. It returns the elections whose leader has crashed since the last one.
func (l *leaders) next(keys map[string]leasedKey) (lost []string) {
	for name, before := range l.byElection {
		if keys[name].key != before.key && before.crashed() {
			lost = append(lost, name)
		}
	}
	byElection, leases := make(map[string]leader), make(map[client.LeaseID]*followedLease)
	for _, name := range slices.Sorted(maps.Keys(keys)) {
		k := keys[name]
		if leases[k.lease] == nil && len(leases) < leaderLeasesMax {
			leases[k.lease] = l.follow(k.lease)
		}
		byElection[name] = leader{key: k.key, lease: leases[k.lease], afterCrash: l.byElection[name].crashed()}
	}
	for id, f := range l.leases {
		if leases[id] == nil {
			f.stop()
		}
	}
	l.byElection, l.leases = byElection, leases
	return lost
}

// follow starts to follow a lease, unless the last scan has.
func (l *leaders) follow(id client.LeaseID) *followedLease {
	if f := l.leases[id]; f != nil {
		return f
	}
	ctx, stop := context.WithCancel(l.tasks.ctx)
	f := &followedLease{stop: stop}
	l.tasks.start(func() { f.follow(ctx, l.client, id) })
	return f
}

// forget stops following all leaders.
func (l *leaders) forget() { l.next(nil) }

// leasedKey is a key with its lease.
type leasedKey struct {
	key   string
	lease client.LeaseID
}

// leaderKeys returns the key of each election's oldest candidate: its leader, or one that a handover waits for.
func leaderKeys(segments []segment, elections []Line) map[string]leasedKey {
	oldest := make(map[string]client.Revision, len(elections))
	for _, line := range elections {
		oldest[line.Name] = math.MaxInt64
	}
	keys := make(map[string]leasedKey, len(elections))
	for _, seg := range segments {
		for key, e := range seg.entries {
			candidate := e.kind == Election || e.kind == Mutex // one with an empty proposal looks like a lock
			if candidate && e.created < oldest[e.name] {
				oldest[e.name] = e.created
				keys[e.name] = leasedKey{key, e.lease}
			}
		}
	}
	return keys
}
