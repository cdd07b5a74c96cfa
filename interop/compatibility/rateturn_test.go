package compatibility_test

import (
	"context"
	"sync"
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

// These values of a turn key sort before and after the ticket of any client.
const (
	oldestTicket   = layout.BucketStart + `0,"turn":"0000000000000000000-00000000"}`
	youngestTicket = layout.BucketStart + `0,"turn":"9000000000000000000-00000000"}`
)

var (
	rateBucketKey = layout.RateKey(rateName, rateKey)
	rateTurnKey   = rateBucketKey + layout.RateTurnSuffix
)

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

// afterTurnRequest calls f once, before the client receives the response to its first request for the turn. holder is the
// value of the turn key after that request.
func afterTurnRequest(f func(request context.Context, holder string)) grpc.DialOption {
	var once sync.Once
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		res, _ := reply.(*pb.TxnResponse)
		if ops := res.GetResponses(); len(ops) == 3 { // the bucket, the attempt to take the turn, and the turn key
			for _, kv := range ops[2].GetResponseRange().GetKvs() {
				once.Do(func() { f(ctx, string(kv.GetValue())) })
			}
		}
		return err
	})
}

// putTurn stores a turn that does not expire.
func (r *rateRig) putTurn(c *client.Client, ticket string) client.Revision {
	res, err := c.Put(r.ctx, rateTurnKey, []byte(ticket))
	if !assert.NoError(r, err) {
		return 0
	}
	return res.Revision
}

// awaitEndOfTurn waits for the first deletion of the turn key after a revision. It reports whether the same transaction
// has written the bucket.
func (r *rateRig) awaitEndOfTurn(c *client.Client, after client.Revision) (used bool) {
	var written client.Revision
	for ev, err := range c.Watch(r.ctx, layout.RateRoot, client.Prefix(), client.FromRevision(after+1)) {
		require.NoError(r, err)
		if ev.Type == client.EventPut && ev.KV.Key == rateBucketKey {
			written = ev.KV.ModRevision
		}
		if ev.Type == client.EventDelete && ev.KV.Key == rateTurnKey {
			return written == ev.KV.ModRevision
		}
	}
	return false
}

// The near clients write the key three times in each round trip of the distant one.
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
	c := r.connect()
	before, err := c.Put(r.ctx, "start", nil)
	require.NoError(r, err)
	distant := rate.New(r.connect(away(3*time.Second/rateLimit)), rateName, rateLimit, rateBurst)
	for range 5 {
		require.NoError(r, distant.Wait(r.ctx, rateKey))
	}
	r.awaitEndOfTurn(c, before.Revision)
}

func rateTurnGoesToTheOlderTicket(r *rateRig) {
	c := r.connect()
	before := r.putTurn(c, oldestTicket)
	holders := make(chan string, 1)
	onRequest := afterTurnRequest(func(_ context.Context, holder string) {
		holders <- holder
		r.putTurn(c, youngestTicket)
	})
	require.NoError(r, rate.New(r.connect(onRequest), rateName, rateLimit, rateBurst).Wait(r.ctx, rateKey))
	require.Len(r, holders, 1)
	require.Equal(r, oldestTicket, <-holders)
	require.True(r, r.awaitEndOfTurn(c, before))
}

func rateTurnIsReleased(r *rateRig) {
	c := r.connect()
	before := r.putTurn(c, youngestTicket)
	ctx, giveUp := context.WithCancel(r.ctx)
	defer giveUp()
	onRequest := afterTurnRequest(func(request context.Context, holder string) {
		r.putTurn(c, holder) // so that only the release can delete the key
		giveUp()
		<-request.Done()
	})
	require.ErrorIs(r, rate.New(r.connect(onRequest), rateName, rateLimit, rateBurst).Wait(ctx, rateKey), context.Canceled)
	require.False(r, r.awaitEndOfTurn(c, before))
}

// The bucket changes during the turn, as if a client had ignored the turn.
func rateTurnEndsWithALostSwap(r *rateRig) {
	c := r.connect()
	require.NoError(r, rate.New(c, rateName, rate.Every(time.Hour), rateBurst).Allow(r.ctx, rateKey))
	before := r.putTurn(c, youngestTicket)
	onRequest := afterTurnRequest(func(_ context.Context, holder string) {
		r.putTurn(c, holder) // so that only the lost swap can delete the key
		_, err := c.Delete(r.ctx, rateBucketKey)
		assert.NoError(r, err)
	})
	require.NoError(r, rate.New(r.connect(onRequest), rateName, rate.Every(time.Hour), rateBurst).Wait(r.ctx, rateKey))
	require.False(r, r.awaitEndOfTurn(c, before))
}
