package sharedread_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// together runs n members of a group, which all join before any reads.
func together(t *testing.T, g *sharedread.Group, n int, read func(ctx context.Context, i int)) (members []*sharedread.Member) {
	var joined, running sync.WaitGroup
	joined.Add(n)
	for i := range n {
		ctx, m := g.Join(t.Context())
		members = append(members, m)
		running.Go(func() {
			defer m.Leave()
			joined.Done()
			joined.Wait()
			read(ctx, i)
		})
	}
	running.Wait()
	return members
}

// stored returns a client in a namespace, in which each of n further namespaces has its name in the key "k".
func stored(t *testing.T, conf client.Config, n int) *client.Client {
	c, _ := fixture.Start(t).ClientWith(conf)
	c = c.Namespace("base/")
	for i := range n {
		_, err := c.Put(t.Context(), namespace(i)+"k", []byte(namespace(i)))
		require.NoError(t, err)
	}
	return c
}

func namespace(i int) string { return fmt.Sprintf("%d/", i) }

func TestMembersShareRequestsAndGetTheirOwnKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const members = 100
		var traffic fixture.Traffic
		c := stored(t, traffic.Config(), members)
		traffic.Requests.Store(0)
		began := time.Now()
		together(t, sharedread.NewGroup(c), members, func(ctx context.Context, i int) {
			results, err := sharedread.All(ctx, c.Namespace(namespace(i)), sharedread.Key("k"), sharedread.Range("", keyrange.NoEnd))
			assert.NoError(t, err)
			for _, res := range results {
				assert.Equal(t, int64(1), res.Count)
				assert.Equal(t, "k="+namespace(i), res.KVs[0].Key+"="+string(res.KVs[0].Value))
			}
		})
		require.Equal(t, int64(2), traffic.Requests.Load(), "200 reads fill two transactions")
		require.Zero(t, time.Since(began), "no read waits once all members do")
	})
}

func TestFewPayloadsShareARequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var traffic fixture.Traffic
		c := stored(t, traffic.Config(), 0)
		together(t, sharedread.NewGroup(c), 64, func(ctx context.Context, _ int) {
			_, err := sharedread.Get(ctx, c, sharedread.Key("k").OfPayload())
			assert.NoError(t, err)
		})
		require.Equal(t, int64(4), traffic.Requests.Load())
	})
}

func TestReadsAdaptToALowerLimitOfOperations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t, func(conf *server.Config) { conf.MaxTxnOps = 20 }).Client()
		reads := make([]sharedread.Read, 150)
		for i := range reads {
			_, err := c.Put(t.Context(), namespace(i), nil)
			require.NoError(t, err)
			reads[i] = sharedread.Key(namespace(i))
		}
		read := func(ctx context.Context, _ int) {
			results, err := sharedread.All(ctx, c, reads...)
			assert.NoError(t, err)
			assert.Len(t, results, len(reads))
			for i, res := range results {
				assert.Equal(t, namespace(i), res.KVs[0].Key)
			}
		}
		read(t.Context(), 0)
		together(t, sharedread.NewGroup(c), 3, read)
	})
}

func TestErrorStaysWithItsCaller(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := stored(t, client.Config{}, 3)
		revisions := []client.Revision{0, 1 << 40, 0}
		together(t, sharedread.NewGroup(c), len(revisions), func(ctx context.Context, i int) {
			res, err := sharedread.Get(ctx, c.Namespace(namespace(i)), sharedread.Key("k", client.AtRevision(revisions[i])))
			if revisions[i] != 0 {
				assert.ErrorIs(t, err, client.ErrFutureRevision)
			} else if assert.NoError(t, err) {
				assert.Equal(t, namespace(i), string(res.KVs[0].Value))
			}
		})
	})
}

func TestBusyMemberHardlyDelaysTheOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := stored(t, client.Config{}, 1)
		g := sharedread.NewGroup(c)
		_, busy := g.Join(t.Context())
		defer busy.Leave()
		began := time.Now()
		together(t, g, 1, func(ctx context.Context, _ int) {
			_, err := sharedread.Get(ctx, c, sharedread.Key("k"))
			assert.NoError(t, err)
		})
		require.Equal(t, 5*time.Millisecond, time.Since(began))
	})
}

func TestSlowRequestCountsForTheMemberWithTheKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := stored(t, conformance.Intercept(func(_ context.Context, _, _ any, send func() error) error {
			time.Sleep(time.Second)
			return send()
		}), 18)
		prefixes := []string{"", "none/"}
		members := together(t, sharedread.NewGroup(c), len(prefixes), func(ctx context.Context, i int) {
			_, err := sharedread.Get(ctx, c, sharedread.Prefix(prefixes[i], client.CountOnly()))
			assert.NoError(t, err)
		})
		require.Equal(t, 50*time.Millisecond, members[0].TimeForOthers())
		require.Equal(t, 950*time.Millisecond, members[1].TimeForOthers())
	})
}
