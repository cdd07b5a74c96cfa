package space

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// A measurement is used for maxAge, and for at most a share of each quota. The tenth of the store that producers leave
	// free therefore covers about a hundred of them that write at full speed. A prefix that overflows raises no alarm, so
	// its measurements can be coarser.
	maxAge            = time.Second
	storeBudgetShare  = 1024
	prefixBudgetShare = 128
	// A prefix can get a quota at any time, so a measurement that found none is used for noQuotaAge. No measurement of
	// prefixes is used for more than prefixBudgetMax bytes.
	noQuotaAge      = 10 * time.Second
	prefixBudgetMax = 1 << 20
	// lag is how long a write may be missing from a measurement of the store: etcd reports its size as of its last
	// batch, which it commits every 100 ms. Such a write may take up to inflation times its size there.
	lag       = 150 * time.Millisecond
	inflation = 2
	// unknownAge is the time until a server that does not report its usage is asked again.
	unknownAge = time.Minute
	// measureTimeout limits how long a member that does not respond delays a write.
	measureTimeout = time.Second
)

// measurement is what a server has reported.
type measurement struct {
	quotas []client.Quota // the innermost first
	age    time.Duration  // for which it is used
	budget int64          // bytes for which it is used
}

// meter follows the quotas that one request reports: the store's, or those of the prefixes over a queue or topic.
type meter struct {
	read func(context.Context) (measurement, error)
	// published is last.quotas, for readers without the lock. It is nil until the server has been asked.
	published atomic.Pointer[[]client.Quota]

	lock    chan struct{} // capacity 1; protects the fields below and is held during a measurement
	last    measurement
	failed  bool  // a later measurement has had no response
	written int64 // bytes admitted since the last measurement
	expires time.Time
	// recent has the bytes admitted in the current period of length lag, which ends at rotates, and in the one before.
	recent  [2]int64
	rotates time.Time
	// holdings has, by contents.name, the keys that were measured lately.
	holdings map[string]*holding
	// searched has, by absolute prefix, when the records of finished jobs below it were deleted; see searchAge.
	searched map[string]time.Time
}

func newMeter(read func(context.Context) (measurement, error)) *meter {
	return &meter{read: read, lock: make(chan struct{}, 1), holdings: make(map[string]*holding), searched: make(map[string]time.Time)}
}

// usageReporter is a [*client.Client].
type usageReporter interface {
	Usage(ctx context.Context) (client.Usage, error)
}

// newStoreMeter returns a meter of the store's quota. It logs once if it cannot learn that. This is no warning, since
// nothing has failed.
func newStoreMeter(s usageReporter, log *slog.Logger) *meter {
	var once sync.Once
	unknown := func(reason string, age time.Duration) measurement {
		once.Do(func() {
			log.Info("producers cannot stop before the store is full; limit the queue's length or the topic's retention", "reason", reason)
		})
		return measurement{age: age, budget: math.MaxInt64}
	}
	return newMeter(func(ctx context.Context) (measurement, error) {
		usage, err := s.Usage(ctx)
		switch {
		case errors.Is(err, client.ErrPermissionDenied), errors.Is(err, client.ErrNotSupported):
			return unknown(err.Error(), unknownAge), nil
		case err != nil:
			return measurement{}, err
		case usage.Quota == 0:
			return unknown("the server has no quota, or does not report it (etcd before 3.6)", maxAge), nil
		}
		quota := client.Quota{Used: usage.Used, Limit: usage.Quota}
		return measurement{quotas: []client.Quota{quota}, age: maxAge, budget: usage.Quota / storeBudgetShare}, nil
	})
}

// quotaReporter is a [*client.Client].
type quotaReporter interface {
	QuotasOf(ctx context.Context, prefix string) ([]client.Quota, error)
	Prefix() string
}

// newPrefixMeter returns a meter of the quotas that count all keys below a prefix, in c's namespace.
func newPrefixMeter(c quotaReporter, prefix string) *meter {
	return newMeter(func(ctx context.Context) (measurement, error) {
		quotas, err := c.QuotasOf(ctx, prefix)
		found := measurement{age: noQuotaAge, budget: prefixBudgetMax}
		for _, q := range slices.Backward(quotas) {
			if strings.HasPrefix(c.Prefix()+prefix, q.Prefix) {
				found.quotas = append(found.quotas, q)
				found.age = maxAge
				found.budget = min(found.budget, q.Limit/prefixBudgetShare)
			}
		}
		return found, err
	})
}

// acquire takes the lock, unless ctx ends.
func (m *meter) acquire(ctx context.Context) bool {
	select {
	case m.lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *meter) release() { <-m.lock }

// outdated reports whether a write of n bytes needs a new measurement.
func (m *meter) outdated(n int64) bool {
	return !time.Now().Before(m.expires) || !m.failed && m.written+n > m.last.budget
}

// measure asks the server. Without a response the last measurement stays, and is marked as failed.
func (m *meter) measure(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	found, err := m.read(limited)
	m.failed = err != nil
	switch {
	case err == nil:
		m.last = found
		m.written = 0
		m.expires = time.Now().Add(found.age)
		stopsRecords := func(q client.Quota) bool { return !rules[Finished].withinLimit(q, 0) }
		if !slices.ContainsFunc(found.quotas, stopsRecords) {
			clear(m.searched)
		}
	case ctx.Err() != nil:
		m.expires = time.Now() // the caller gave up, which says nothing about the server
	default:
		m.expires = time.Now().Add(maxAge)
	}
	m.published.Store(new(m.last.quotas))
}

// known returns the quotas as they were last measured. It waits only if the server has never been asked.
func (m *meter) known(ctx context.Context) []client.Quota {
	if quotas := m.published.Load(); quotas != nil {
		return *quotas
	}
	return m.current(ctx)
}

// current returns the quotas of a measurement that is not outdated.
func (m *meter) current(ctx context.Context) []client.Quota {
	if !m.acquire(ctx) {
		return nil
	}
	defer m.release()
	if m.outdated(0) {
		m.measure(ctx)
	}
	return m.last.quotas
}

// charge counts n bytes that are about to be written to some keys.
func (m *meter) charge(to contents, n int64) {
	m.written += n
	if h := m.holdings[to.name]; h != nil {
		h.written += n
	}
}

// unseen returns how much the writes that a measurement may have missed can add to the store.
func (m *meter) unseen() int64 {
	if late := time.Since(m.rotates); late >= 0 {
		m.recent = [2]int64{0, m.recent[0]}
		m.rotates = time.Now().Add(lag)
		if late >= lag {
			m.recent[1] = 0
		}
	}
	return (m.recent[0] + m.recent[1]) * inflation
}

// errFull returns an error that names a quota, and wraps [client.ErrNoSpace].
func errFull(q client.Quota) error {
	if isStore(q) {
		return fmt.Errorf("%w: %d of %d bytes are in use", client.ErrNoSpace, q.Used, q.Limit)
	}
	return &client.QuotaError{Quota: q}
}
