package rpc

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/admit"
)

// unreadStream is a stream whose messages are never written.
type unreadStream struct {
	grpc.ServerStream
	sent func(m any)
}

func (unreadStream) Context() context.Context { return context.Background() }
func (s unreadStream) SendMsg(m any) error    { s.sent(m); return nil }

func TestEventsForManyWatchersAreCountedWithFewReceipts(t *testing.T) {
	const eventBytes = 300
	for _, watchers := range []int{1, 5, 20, 50, 1000} {
		b := NewBudget(BudgetConfig{Bytes: DefaultResponseBytes})
		var receipts []*receipt
		queued := int64(eventBytes) // the messages share the event
		var untracked int64
		unread := unreadStream{sent: func(m any) {
			queued += queuedMessageBytes
			untracked += eventBytes
			if out, ok := m.(*outgoing); ok {
				receipts, untracked = append(receipts, out.receipt), 0
			}
			require.Greater(t, b.Stats().CallBytes, queued-smallBytes)
			require.Less(t, untracked, int64(runBytes))
		}}
		require.NoError(t, b.serveStream(unread, new(grpc.StreamServerInfo), grpcWeight, func(s grpc.ServerStream) error {
			sink := watchSink{rpc: s, call: streamOf(s.Context())}
			return sink.sendAll(nil, make([]int64, watchers), [][]byte{make([]byte, eventBytes)}, false)
		}))
		require.Greater(t, b.Stats().CallBytes, queued-smallBytes, "the messages outlive their stream")
		require.LessOrEqual(t, len(receipts), 1+watchers/30)
		for _, r := range receipts {
			r.release()
		}
		require.Equal(t, BudgetStats{}, b.Stats())
	}
}

// openUnread returns a stream of all clients whose messages are written only when the test releases their receipts.
func openUnread(t *testing.T, b *Budget, receipts *[]*receipt) *stream {
	opened := make(chan *stream)
	unread := unreadStream{sent: func(m any) {
		if out, ok := m.(*outgoing); ok {
			*receipts = append(*receipts, out.receipt)
		}
	}}
	go func() {
		_ = b.serveStream(unread, &grpc.StreamServerInfo{IsClientStream: true}, grpcWeight, func(s grpc.ServerStream) error {
			opened <- streamOf(s.Context())
			<-t.Context().Done()
			return nil
		})
	}()
	s := <-opened
	s.account.Store(b.everyone)
	return s
}

func TestSharedEventIsChargedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const streams = 100
		b, event := NewBudget(BudgetConfig{Bytes: 64 << 20}), make([]byte, 1<<20)
		var receipts []*receipt
		for range streams {
			s := openUnread(t, b, &receipts)
			sink := watchSink{rpc: s, call: s}
			require.NoError(t, sink.sendAll(nil, make([]int64, 2), [][]byte{event}, false))
		}
		require.InDelta(t, len(event), b.Stats().CallBytes, streams*1024)
		for _, r := range receipts[1:] {
			r.release()
		}
		require.Greater(t, b.Stats().CallBytes, int64(len(event)), "one message still has it")
		receipts[0].release()
		require.Zero(t, b.Stats().CallBytes)
	})
}

func TestUnreadStreamStopsAndOthersGoOn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := NewBudget(BudgetConfig{Bytes: 64 << 20})
		var unread, read []*receipt
		slow, quick := openUnread(t, b, &unread), openUnread(t, b, &read)
		send := func(s *stream, bytes int) error {
			sink := watchSink{rpc: s, call: s}
			return sink.sendAll(nil, []int64{1}, [][]byte{make([]byte, bytes)}, false)
		}
		require.NoError(t, send(slow, int(b.everyone.Max(admit.Events))/2))
		stepped := make(chan error, 1)
		go func() { stepped <- slow.beginStep(false) }()
		synctest.Wait()
		require.Empty(t, stepped)

		full := b.everyone.Hold(admit.Events)
		full.Resize(b.everyone.Max(admit.Events) / 2)
		for range 3 {
			require.NoError(t, send(quick, shortMessageBytes/2), "a short message needs no room")
			read[len(read)-1].release()
		}
		call := b.everyone.Hold(admit.Calls)
		require.True(t, call.TryTake(32<<20))
		require.ErrorIs(t, send(quick, 1<<20), errStreamsFull)

		unread[0].release()
		require.NoError(t, <-stepped)
		require.NoError(t, send(quick, 1<<20))
	})
}

func TestRenewalsNeedNoRoom(t *testing.T) {
	b := NewBudget(BudgetConfig{Bytes: 64 << 20})
	for _, k := range []admit.Kind{admit.Calls, admit.Streams, admit.Events} {
		full := b.everyone.Hold(k)
		full.Resize(b.everyone.Max(k))
	}
	b.guests = b.everyone // the member does not serve yet
	written := unreadStream{sent: func(m any) {
		if out, ok := m.(*outgoing); ok {
			out.receipt.release()
		}
	}}
	serve := func(method string) error {
		return b.serveStream(written, &grpc.StreamServerInfo{FullMethod: method}, grpcWeight, func(s grpc.ServerStream) (err error) {
			for i := 0; i < 1000 && err == nil; i++ {
				err = s.SendMsg(&pb.LeaseKeepAliveResponse{ID: 1, TTL: 10})
			}
			return err
		})
	}
	require.ErrorIs(t, serve(pb.Watch_Watch_FullMethodName), errStreamsFull)
	require.NoError(t, serve(pb.Lease_LeaseKeepAlive_FullMethodName))
}

// The calls that hold the memory may be those whose responses the pipe has to send next.
func TestPipeSendsRefusalsWithoutRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := NewBudget(BudgetConfig{Bytes: 64 << 20})
		full := b.guests.Hold(admit.Calls)
		full.Resize(b.guests.Max(admit.Calls))
		refusals := new(latchkeyv1.Responses)
		for range PipeRequestsMax {
			refusals.Responses = append(refusals.Responses, &latchkeyv1.Response{Message: errCallsFull.Error()})
		}
		info := &grpc.StreamServerInfo{FullMethod: latchkeyv1.Pipe_Carry_FullMethodName, IsClientStream: true}
		require.NoError(t, b.serveStream(unreadStream{sent: func(any) {}}, info, grpcWeight, func(s grpc.ServerStream) error {
			return s.SendMsg(refusals)
		}))
	})
}

// unreadJSON is an unreadStream of the JSON gateway.
type unreadJSON struct {
	unreadStream
	ctx context.Context
}

func (s unreadJSON) Context() context.Context { return s.ctx }

func TestUnreadJSONStreamEndsUnderShortage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := NewBudget(BudgetConfig{Bytes: 64 << 20, Stopped: t.Context()})
		b.guests = b.everyone // the member does not serve yet
		go b.Run()
		ctx, _ := b.NewBody(t.Context(), "")
		unread := unreadJSON{ctx: ctx}
		unread.sent = func(m any) { context.AfterFunc(ctx, m.(*outgoing).receipt.release) }
		require.NoError(t, b.serveStream(unread, new(grpc.StreamServerInfo), jsonWeight, func(s grpc.ServerStream) error {
			return s.SendMsg(&pb.PutRequest{Value: make([]byte, 6<<20)})
		}))
		time.Sleep(time.Minute)
		require.NoError(t, ctx.Err(), "its memory is not needed")

		s := openUnread(t, b, new([]*receipt))
		sink := watchSink{rpc: s, call: s}
		require.NoError(t, sink.sendAll(nil, []int64{1}, [][]byte{make([]byte, 4<<20)}, false))
		require.ErrorIs(t, context.Cause(ctx), errUnread)
	})
}

func TestJSONRenewalsNeedNoRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := NewBudget(BudgetConfig{Bytes: 64 << 20})
		b.guests = b.everyone // the member does not serve yet
		for _, k := range []admit.Kind{admit.Calls, admit.Streams, admit.Events} {
			full := b.everyone.Hold(k)
			full.Resize(b.everyone.Max(k))
		}
		before := b.Stats()
		// Each renewal is made while the earlier ones are open.
		var renew func(left int) error
		renew = func(left int) error {
			if left == 0 {
				return nil
			}
			ctx, body := b.NewBody(t.Context(), "")
			body.MakeRenewing()
			require.NoError(t, body.Resize(40<<10, 1))
			defer func() { require.NoError(t, body.Resize(0, 0)) }()
			info := &grpc.StreamServerInfo{FullMethod: pb.Lease_LeaseKeepAlive_FullMethodName, IsClientStream: true}
			return b.serveStream(unreadJSON{ctx: ctx}, info, jsonWeight, func(grpc.ServerStream) error { return renew(left - 1) })
		}
		require.NoError(t, renew(2*renewingStreams))
		require.Equal(t, before, b.Stats())
	})
}

func TestStreamedJSONRequestHoldsNoCallMemory(t *testing.T) {
	b := NewBudget(BudgetConfig{Bytes: 64 << 20, MessageBytes: 2 << 20})
	_, body := b.NewBody(t.Context(), "")
	require.NoError(t, body.MakeLasting())
	require.NoError(t, body.Resize(100_000, 0))
	require.Equal(t, BudgetStats{StreamBytes: 100_000}, b.Stats())
	require.NoError(t, body.Resize(0, 0))
	require.Equal(t, BudgetStats{}, b.Stats())
}

// stalledConn is a connection that sends nothing.
type stalledConn struct {
	countedConn
	aborted atomic.Bool
}

func (*stalledConn) BytesSent() uint64 { return 0 }
func (c *stalledConn) Abort()          { c.aborted.Store(true) }

func TestEndedStreamsLeaveEventMemoryToOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, conn := NewBudget(BudgetConfig{Bytes: 64 << 20, Stopped: t.Context()}), new(stalledConn)
		l := newLink(conn)
		b.links.Store(conn, l)
		go b.Run()
		var receipts []*receipt
		event := make([]byte, 9<<20) // three take all the memory for events
		// leaveUnread sends different events, each on a stream that then ends.
		leaveUnread := func(events int) (err error) {
			for i := 0; i < events && err == nil; i++ {
				ctx, end := context.WithCancel(t.Context())
				s := openUnread(t, b, &receipts)
				s.link = l
				s.call.Context = ctx
				sink := watchSink{rpc: s, call: s}
				err = sink.sendAll(nil, []int64{1}, [][]byte{event[len(receipts):]}, false)
				end()
			}
			return err
		}
		require.NoError(t, leaveUnread(3+5))
		time.Sleep(time.Minute)
		require.False(t, conn.aborted.Load())

		// The memory for streams has taken five events, and has no room for more.
		require.ErrorIs(t, leaveUnread(1), errStreamsFull)
		require.True(t, conn.aborted.Load())
		l.close()
		require.Zero(t, b.Stats().CallBytes)
		require.EqualValues(t, 9*streamBytes, b.Stats().StreamBytes)
		runtime.KeepAlive(receipts)
	})
}
