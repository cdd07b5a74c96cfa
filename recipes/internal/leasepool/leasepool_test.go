package leasepool

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// cluster is a granter that keeps the deadlines of its leases.
type cluster struct {
	epoch  uint64
	fail   error
	ttls   []time.Duration // by id, from 1
	expiry map[client.LeaseID]time.Time
}

func newCluster() *cluster { return &cluster{expiry: make(map[client.LeaseID]time.Time)} }

func (c *cluster) Epoch() uint64 { return c.epoch }

func (c *cluster) Grant(_ context.Context, ttl time.Duration) (client.LeaseInfo, error) {
	if c.fail != nil {
		return client.LeaseInfo{}, c.fail
	}
	c.ttls = append(c.ttls, ttl)
	id := client.LeaseID(len(c.ttls))
	c.expiry[id] = time.Now().Add(ttl)
	return client.LeaseInfo{ID: id, TTL: ttl}, nil
}

func (c *cluster) KeepAliveOnce(_ context.Context, id client.LeaseID) (client.LeaseInfo, error) {
	if c.expiry[id].Before(time.Now()) {
		return client.LeaseInfo{}, client.ErrLeaseNotFound
	}
	c.expiry[id] = time.Now().Add(c.ttls[id-1])
	return client.LeaseInfo{ID: id, TTL: c.ttls[id-1]}, nil
}

func TestKeysLiveForTheirTTLAndLittleLonger(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 15 * time.Second, 2 * time.Minute, time.Hour} {
		bubble.Test(t, func(t *testing.T) {
			c, r, began := newCluster(), rand.New(rand.NewPCG(uint64(ttl), 0)), time.Now()
			s, first := newSlot(ttl), make(map[client.LeaseID]time.Time)
			for range 2000 {
				id, err := s.get(t.Context(), c, 0)
				require.NoError(t, err)
				if first[id].IsZero() {
					first[id] = time.Now()
				}
				require.GreaterOrEqual(t, time.Until(c.expiry[id]), ttl)
				require.LessOrEqual(t, c.expiry[id].Sub(first[id]), ttl+ttl/10+2*time.Second)
				time.Sleep(time.Duration(r.IntN(900)) * time.Millisecond)
			}
			require.LessOrEqual(t, len(c.ttls), int(time.Since(began)/max(time.Second, ttl/10))+1)
		})
	}
}

func TestALeaseThatIsGoneIsReplaced(t *testing.T) {
	for name, notice := range map[string]struct {
		epoch uint64
		gone  client.LeaseID
		after time.Duration
	}{"new epoch": {epoch: 1}, "failed write": {gone: 1}, "a second later": {after: time.Second}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newCluster()
				s := newSlot(time.Hour)
				_, err := s.get(t.Context(), c, 0)
				require.NoError(t, err)
				clear(c.expiry)
				c.epoch = notice.epoch
				time.Sleep(notice.after)
				id, err := s.get(t.Context(), c, notice.gone)
				require.NoError(t, err)
				require.Contains(t, c.expiry, id)
			})
		})
	}
}

func TestAnUncertainGrantIsNoUncertainWrite(t *testing.T) {
	c := newCluster()
	c.fail = fmt.Errorf("%w: %w", client.ErrUncertain, context.DeadlineExceeded)
	_, err := newSlot(time.Hour).get(t.Context(), c, 0)
	require.NotErrorIs(t, err, client.ErrUncertain)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.True(t, client.IsTransient(err))
}
