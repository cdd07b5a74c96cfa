package compatibility_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

const (
	// rateRoundTrip is that of a distant client. Waiting clients write the bucket three times meanwhile.
	rateRoundTrip = 3 * time.Second / rateLimit
	// rateStock is the burst of a [stockLimiter].
	rateStock = 1000
)

var (
	rateBucketKey   = layout.RateKey(rateName, rateKey)
	rateClaimPrefix = rateBucketKey + layout.RateClaimInfix
	rateGrantPrefix = rateBucketKey + layout.RateGrantInfix
)

// stockLimiter returns a limiter whose bucket neither runs out nor gains a permit during a test.
func stockLimiter(c *client.Client) *rate.Limiter {
	return rate.New(c, rateName, rate.Every(time.Hour), rateStock)
}

// away adds a round trip to each request.
func away(roundTrip time.Duration) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		backoff.Sleep(ctx, roundTrip/2)
		defer backoff.Sleep(ctx, roundTrip/2)
		return invoke(ctx, method, req, reply, cc, opts...)
	})
}

// isSwap tells a swap from other requests, such as the transaction with which a client probes a member.
func isSwap(req any) bool {
	txn, _ := req.(*pb.TxnRequest)
	return slices.ContainsFunc(txn.GetCompare(), func(c *pb.Compare) bool { return strings.HasSuffix(string(c.GetKey()), rateBucketKey) })
}

// beforeSwap calls f before the client sends each swap.
func beforeSwap(f func()) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if isSwap(req) {
			f()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	})
}

// afterSwap calls f before the client receives the response to each swap.
func afterSwap(f func(request context.Context, res *pb.TxnResponse)) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if res, ok := reply.(*pb.TxnResponse); ok && err == nil && isSwap(req) {
			f(ctx, res)
		}
		return err
	})
}

// storesClaim reports whether the nested transaction of a lost swap has stored a claim.
func storesClaim(res *pb.TxnResponse) bool {
	return slices.ContainsFunc(res.GetResponses(), func(op *pb.ResponseOp) bool {
		nested := op.GetResponseTxn().GetResponses()
		return len(nested) > 0 && nested[0].GetResponsePut() != nil
	})
}

// putClaim stores a claim for one permit, which outlasts the test.
func (r *rateRig) putClaim(c *client.Client, id string) {
	now := time.Now()
	value := fmt.Appendf(nil, `{"tokens":1,"least":1,"due_by":%[1]d,"at":%[1]d,"expires":%[2]d,"ttl":4}`,
		now.UnixMicro(), now.Add(time.Hour).UnixMicro())
	_, err := c.Put(r.ctx, rateClaimPrefix+id, value)
	require.NoError(r, err)
}

// stored returns the keys with a prefix.
func (r *rateRig) stored(c *client.Client, prefix string) []client.KV {
	res, err := c.Get(r.ctx, prefix, client.Prefix())
	require.NoError(r, err)
	return res.KVs
}

// permitsTaken returns how many permits a [stockLimiter] had given out when it wrote a bucket or a grant.
func (r *rateRig) permitsTaken(kv client.KV) float64 {
	var value struct{ Tokens float64 }
	require.NoError(r, json.Unmarshal(kv.Value, &value))
	return rateStock - value.Tokens
}

// requireOnlyBucket checks that a [stockLimiter] has given out so many permits, and has left no claim or grant.
func (r *rateRig) requireOnlyBucket(c *client.Client, permits int64) {
	kvs := r.stored(c, layout.RateRoot)
	require.Len(r, kvs, 1)
	require.Equal(r, rateBucketKey, kvs[0].Key)
	require.InDelta(r, permits, r.permitsTaken(kvs[0]), 0.5)
}

// A call that gets its permit without winning a swap has got a grant.
func rateServesADistantClient(r *rateRig) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	for range 2 {
		near := rate.New(r.connect(), rateName, rateLimit, rateBurst)
		running.Go(func() {
			for {
				if err := near.Wait(ctx, rateKey); err != nil {
					assert.ErrorIs(r, err, context.Canceled)
					return
				}
			}
		})
	}
	var hasWon atomic.Bool
	noteWin := afterSwap(func(_ context.Context, res *pb.TxnResponse) {
		if res.GetSucceeded() {
			hasWon.Store(true)
		}
	})
	distant := rate.New(r.connect(away(rateRoundTrip), noteWin), rateName, rateLimit, rateBurst)
	for grants := 0; grants < 5; {
		require.NoError(r, distant.Wait(r.ctx, rateKey), "after %d grants", grants)
		if !hasWon.Swap(false) {
			grants++
		}
	}
}

// The loser wins no swap, so its permit can only be the previous value of the grant that its nested transaction deletes.
func rateLoserFetchesItsGrant(r *rateRig) {
	c := r.connect()
	var winnerPermits atomic.Int64
	overtake := beforeSwap(func() {
		for range 2 { // to read a claim, and to fulfill it
			assert.NoError(r, stockLimiter(c).Wait(r.ctx, rateKey))
			winnerPermits.Add(1)
		}
	})
	require.NoError(r, stockLimiter(r.connect(away(rateRoundTrip), overtake)).Wait(r.ctx, rateKey))
	r.requireOnlyBucket(c, winnerPermits.Load()+1)
}

// Each swap deletes the claims that it fulfills, and must then read the oldest of the others.
func rateFulfillsTheOldestClaims(r *rateRig) {
	const perSwap = 16
	c := r.connect()
	var ids []string // the oldest first, which is the order neither of the keys nor of their last changes
	for i := range 2*perSwap + 1 {
		ids = append(ids, strconv.Itoa(99-i))
		r.putClaim(c, ids[i])
	}
	r.putClaim(c, ids[0])

	limiter := stockLimiter(c)
	taken := 0
	remaining := len(ids)
	for fulfilled := range slices.Chunk(ids, perSwap) {
		require.NoError(r, limiter.Wait(r.ctx, rateKey))
		taken++
		bucket := r.stored(c, rateBucketKey)[0]
		for _, id := range fulfilled {
			taken++
			grant := r.stored(c, rateGrantPrefix+id)
			require.Len(r, grant, 1, "grant %s", id)
			require.Equal(r, bucket.ModRevision, grant[0].ModRevision, "grant %s", id)
			require.Equal(r, bucket.Lease, grant[0].Lease, "grant %s", id)
			require.InDelta(r, taken, r.permitsTaken(grant[0]), 0.5, "grant %s", id)
		}
		require.InDelta(r, taken, r.permitsTaken(bucket), 0.5)
		remaining -= len(fulfilled)
		require.Len(r, r.stored(c, rateClaimPrefix), remaining)
	}
}

// The other client stops when the claim is stored, so the claim gets no grant.
func rateClaimEndsWithAWonSwap(r *rateRig) {
	c := r.connect()
	var hasClaimed atomic.Bool
	var otherPermits atomic.Int64
	overtake := beforeSwap(func() {
		if !hasClaimed.Load() {
			assert.NoError(r, stockLimiter(c).Wait(r.ctx, rateKey))
			otherPermits.Add(1)
		}
	})
	noteClaim := afterSwap(func(_ context.Context, res *pb.TxnResponse) {
		if storesClaim(res) {
			hasClaimed.Store(true)
		}
	})
	require.NoError(r, stockLimiter(r.connect(away(rateRoundTrip), overtake, noteClaim)).Wait(r.ctx, rateKey))
	require.True(r, hasClaimed.Load())
	r.requireOnlyBucket(c, otherPermits.Load()+1)
}

// No client writes after the loser has given up, so the loser must withdraw its claim. The lease would delete it after a crash.
func rateAbandonedClaimEnds(r *rateRig) {
	c := r.connect()
	before, err := c.Put(r.ctx, "start", nil)
	require.NoError(r, err)
	ctx, giveUp := context.WithCancel(r.ctx)
	defer giveUp()
	overtake := beforeSwap(func() { assert.NoError(r, rate.New(c, rateName, rateLimit, rateBurst).Wait(r.ctx, rateKey)) })
	giveUpAfterClaim := afterSwap(func(request context.Context, res *pb.TxnResponse) {
		if storesClaim(res) {
			giveUp()
			<-request.Done()
		}
	})
	loser := rate.New(r.connect(away(rateRoundTrip), overtake, giveUpAfterClaim), rateName, rateLimit, rateBurst)
	require.ErrorIs(r, loser.Wait(ctx, rateKey), context.Canceled)
	for ev, err := range c.Watch(r.ctx, rateClaimPrefix, client.Prefix(), client.FromRevision(before.Revision)) {
		require.NoError(r, err, "the claim remains")
		if ev.Type == client.EventDelete {
			break
		}
		require.NotZero(r, ev.KV.Lease)
	}
}
