package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// callOn returns a call of all clients that holds nothing.
func callOn(ctx context.Context, b *Budget, cc *clientConn) *call {
	c := &call{Context: ctx, budget: b, conn: cc, weight: grpcWeight, held: b.allClients.Hold(fairshare.Calls)}
	c.account.Store(b.allClients)
	return c
}

// respondWith has the call hold a response of that size.
func respondWith(c *call, bytes int64) error { return c.budget.ReserveResponse(c, bytes) }

func TestResponseWaitsUntilItsDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const limit = 256 << 20
		b, ctx := New(Config{Bytes: limit}), t.Context()
		hog := callOn(ctx, b, b.inProcess)
		require.NoError(t, respondWith(hog, limit/grpcWeight))

		page := callOn(ctx, b, b.inProcess)
		require.NoError(t, respondWith(page, 16<<20/grpcWeight))
		page.held.Release()

		began := time.Now()
		minute, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		require.ErrorIs(t, respondWith(callOn(minute, b, b.inProcess), limit/4), errResponsesFull)
		require.Equal(t, time.Minute-deadlineMarginMax, time.Since(began), "the refusal reaches the client in time")

		left, leave := context.WithCancel(ctx)
		time.AfterFunc(time.Second, leave)
		require.Equal(t, rpctypes.ErrGRPCCanceled, respondWith(callOn(left, b, b.inProcess), limit/4))

		time.AfterFunc(time.Hour, hog.held.Release)
		next := callOn(ctx, b, b.inProcess)
		r := next.reserve()
		require.NoError(t, r.charge(next, limit/4))
		next.finish(r)
		next.held.Release()
		require.Equal(t, state.Refused, r.Charge(limit/4), "the applier may come after the caller has left")
		require.Equal(t, Stats{Refusals: 1}, b.Stats())
	})
}

func TestRequestsThatFillThePoolAllGetTheirResponses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := New(Config{Bytes: 8 << 20})
		var calls []*call
		for c := callOn(t.Context(), b, b.inProcess); c.held.Grow(callBytes); c = callOn(t.Context(), b, b.inProcess) {
			calls = append(calls, c)
		}
		var wg sync.WaitGroup
		for _, c := range calls {
			wg.Go(func() {
				assert.NoError(t, respondWith(c, 1<<20))
				time.Sleep(time.Millisecond)
				c.held.Release()
			})
		}
		wg.Wait()
		require.Equal(t, Stats{}, b.Stats())
	})
}

func TestWaitingBodiesAreChargedForWhatTheyMayHaveReceived(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := New(Config{Bytes: 1 << 20, MessageBytes: 2 << 20})
		ctx, cancel := context.WithCancel(t.Context())
		hog := b.anonymous.Hold(fairshare.Calls)
		hog.Resize(b.anonymous.Max(fairshare.Calls))
		for _, bytes := range []int64{1 << 10, 512 << 10} {
			_, body := b.NewBody(ctx, "")
			go func() { _ = body.Resize(bytes, 0) }()
		}
		synctest.Wait()
		require.EqualValues(t, 1<<10+StreamWindowBytes, b.Stats().StreamBytes)
		cancel()
		synctest.Wait()
		hog.Release()
		require.Equal(t, Stats{}, b.Stats())
	})
}

// countedConn is a connection that has received as many bytes as the test says.
type countedConn struct {
	transport
	received atomic.Uint64
}

func (c *countedConn) BytesReceived() uint64 { return c.received.Load() }

func TestWaitingCallsAreChargedForTheBytesReceived(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const calls, requestBytes = 1000, 4000
		b, conn := New(Config{Bytes: 64 << 20, MessageBytes: 2 << 20, Stopped: t.Context()}), new(countedConn)
		go b.Run()
		cc := newClientConn(conn)
		e := b.queueOf(cc, b.allClients)
		for range cap(e.slots) {
			require.NoError(t, e.enter(callOn(t.Context(), b, cc)))
		}
		outcomes := make(chan error, calls)
		for range calls {
			go func() {
				err := e.enter(callOn(t.Context(), b, cc))
				if err == nil {
					e.leave()
				}
				outcomes <- err
			}()
		}
		synctest.Wait()
		conn.received.Add(calls * requestBytes)
		time.Sleep(time.Minute)
		require.Empty(t, outcomes)
		require.EqualValues(t, calls*(waitingCallBytes+requestBytes), b.Stats().StreamBytes)

		conn.received.Add(calls * StreamWindowBytes) // twice as much as there is room for
		time.Sleep(10 * measureInterval)
		refused := len(outcomes)
		require.InDelta(t, calls-b.allClients.Max(fairshare.Streams)/cc.unreadCallBytes(), refused, 2)
		for range refused {
			require.ErrorIs(t, <-outcomes, errCallsFull)
		}
		e.leave()
		for range calls - refused {
			require.NoError(t, <-outcomes)
		}
		require.Equal(t, Stats{Refusals: uint64(refused)}, b.Stats())
	})
}

func TestNewcomerCallsBesideUsersFullOfStreams(t *testing.T) {
	const messageBytes = 2 << 20
	b := New(Config{Bytes: 8 << 20, MessageBytes: messageBytes})
	for _, user := range []string{"a", "b", "c"} {
		streams := b.userAccount(user).Hold(fairshare.Streams)
		for room := true; room; {
			room = streams.Grow(streamBytes)
		}
	}
	newcomer := b.userAccount("d")
	call := newcomer.Hold(fairshare.Calls)
	require.True(t, call.TryTake(newcomer.clamp(fairshare.Calls, requestWeight*messageBytes)))
}
