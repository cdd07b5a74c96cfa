package space

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// The reserve of a Latchkey store or prefix is 1/reserveShare of its quota, and at least reserveFloorBytes.
	reserveShare      = 10
	reserveFloorBytes = 4 << 20
	// The shares of a reserve that a Reserve admits. Each leaves a quarter: workers may fill three quarters of a prefix's,
	// and with authentication half of the store's.
	prefixShare = 2
	storeShare  = 4
	// Beyond the share, the usage may still grow by 1/growthShare of the reserve from its lowest measurement there. So a
	// few keys are admitted even if other data has filled the share, or the quota was set far below the usage.
	growthShare = 128
)

// Reserve admits the keys that a consumer can do without, up to a share of the reserve of the store and of each prefix. The
// rest stays for the writes that drain a backlog. It starts no goroutine and is safe for concurrent use.
type Reserve struct {
	store Store
	list  func(context.Context) ([]client.Quota, error)

	lock     chan struct{}     // capacity 1; protects the fields below and is held during a measurement
	lowest   map[quotaID]int64 // usage of the quotas that are beyond their share
	tightest client.Quota      // the one with the least room; the store's has no prefix
	room     int64             // of tightest, in bytes
	written  int64             // bytes admitted since the last measurement
	expires  time.Time
	askStore time.Time // from when on, after the store has refused to report its usage
}

// quotaID identifies a quota until its limit changes.
type quotaID struct {
	prefix string
	limit  int64
}

// NewReserve returns a Reserve for the queue or topic of a guard from [Of].
func NewReserve(g *Guard) *Reserve {
	return &Reserve{store: g.store, list: g.quotas.list, lock: make(chan struct{}, 1), room: math.MaxInt64}
}

// Admit returns an error that wraps [client.ErrNoSpace] if a recent measurement leaves no room. Otherwise it counts a new
// key of size bytes as written. It returns nil if ctx ends while it waits for another call.
func (r *Reserve) Admit(ctx context.Context, size int) error {
	select {
	case r.lock <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	defer func() { <-r.lock }()
	if !time.Now().Before(r.expires) || r.written > r.room/quotaBudgetShare {
		r.measure(ctx)
	}
	switch {
	case r.room > 0:
		r.written += int64(size) + keyBytes
		return nil
	case r.tightest.Prefix != "":
		return &client.QuotaError{Quota: r.tightest}
	default:
		return fmt.Errorf("%w: %d of %d bytes are in use", client.ErrNoSpace, r.tightest.Used, r.tightest.Limit)
	}
}

// measure finds the quota with the least room. Without a response the last result stays.
func (r *Reserve) measure(ctx context.Context) {
	quotas, err := r.readQuotas(ctx)
	r.written = 0
	r.expires = time.Now().Add(maxAge)
	if err != nil {
		return
	}
	earlier := r.lowest
	r.lowest = make(map[quotaID]int64)
	r.room = math.MaxInt64
	for _, q := range quotas {
		reserve := max(q.Limit/reserveShare, reserveFloorBytes)
		room := roomInShare(q, reserve)
		if room <= 0 {
			id := quotaID{prefix: q.Prefix, limit: q.Limit}
			r.lowest[id] = min(q.Used, cmp.Or(earlier[id], q.Used))
			room = max(0, r.lowest[id]+reserve/growthShare-q.Used)
		}
		if room < r.room {
			r.room = room
			r.tightest = q
		}
	}
}

// roomInShare returns by how many bytes the usage may grow until it fills the quota and the share of its reserve.
func roomInShare(q client.Quota, reserve int64) int64 {
	free := min(q.Limit-q.Used, math.MaxInt64-reserve) // the sums below must not overflow
	if q.Prefix == "" {
		return free + reserve/storeShare
	}
	return free + reserve/prefixShare
}

// readQuotas returns the quotas of the prefixes and that of the store, as far as the server reports them.
func (r *Reserve) readQuotas(ctx context.Context) ([]client.Quota, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	quotas, err := r.list(ctx)
	if err != nil && !unreported(err) {
		return nil, err
	}
	if time.Now().Before(r.askStore) {
		return quotas, nil
	}
	usage, err := r.store.Usage(ctx)
	switch {
	case unreported(err):
		r.askStore = time.Now().Add(unknownAge)
	case err != nil:
		return nil, err
	case usage.Quota > 0:
		quotas = append(quotas, client.Quota{Limit: usage.Quota, Used: usage.Used})
	}
	return quotas, nil
}

// unreported reports whether err means that the server does not tell this client its usage.
func unreported(err error) bool {
	return errors.Is(err, client.ErrPermissionDenied) || errors.Is(err, client.ErrNotSupported)
}
