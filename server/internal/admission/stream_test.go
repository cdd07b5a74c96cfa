package admission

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
	"google.golang.org/grpc/mem"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// unreadStream is a stream whose messages are never written.
type unreadStream struct {
	grpc.ServerStream
	sent func(m any)
}

func (unreadStream) Context() context.Context { return context.Background() }
func (s unreadStream) SendMsg(m any) error    { s.sent(m); return nil }

// sendEvent sends a large event to one watcher.
func sendEvent(s *Stream, event []byte) error {
	shared := [][]byte{event}
	if err := s.ReserveEvents(1, 0, shared); err != nil {
		return err
	}
	return s.SendMsg(&Encoded{Buffers: mem.BufferSlice{mem.SliceBuffer(event)}, Shared: shared})
}

// openUnread returns a stream of all clients whose messages are written only when the test releases their receipts.
func openUnread(t *testing.T, b *Budget, receipts *[]*receipt) *Stream {
	opened := make(chan *Stream)
	unread := unreadStream{sent: func(m any) {
		if out, ok := m.(*outgoing); ok {
			*receipts = append(*receipts, out.receipt)
		}
	}}
	go func() {
		_ = b.serveStream(unread, &grpc.StreamServerInfo{IsClientStream: true}, grpcWeight, func(s grpc.ServerStream) error {
			opened <- StreamOf(s.Context())
			<-t.Context().Done()
			return nil
		})
	}()
	s := <-opened
	s.account.Store(b.allClients)
	return s
}

func TestUnreadStreamStopsAndOthersGoOn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := New(Config{Bytes: 64 << 20})
		var unread, read []*receipt
		slow, quick := openUnread(t, b, &unread), openUnread(t, b, &read)
		send := func(s *Stream, bytes int) error {
			return sendEvent(s, make([]byte, bytes))
		}
		require.NoError(t, send(slow, int(b.allClients.Max(fairshare.Events))/2))
		stepped := make(chan error, 1)
		go func() { stepped <- slow.BeginStep(false) }()
		synctest.Wait()
		require.Empty(t, stepped)

		full := b.allClients.Hold(fairshare.Events)
		full.Resize(b.allClients.Max(fairshare.Events) / 2)
		for range 3 {
			require.NoError(t, send(quick, shortMessageBytes/2), "a short message needs no room")
			read[len(read)-1].release()
		}
		call := b.allClients.Hold(fairshare.Calls)
		require.True(t, call.TryTake(32<<20))
		require.ErrorIs(t, send(quick, 1<<20), errStreamsFull)

		unread[0].release()
		require.NoError(t, <-stepped)
		require.NoError(t, send(quick, 1<<20))
	})
}

func TestRenewalsNeedNoRoom(t *testing.T) {
	b := New(Config{Bytes: 64 << 20})
	for _, k := range []fairshare.Kind{fairshare.Calls, fairshare.Streams, fairshare.Events} {
		full := b.allClients.Hold(k)
		full.Resize(b.allClients.Max(k))
	}
	b.anonymous = b.allClients // the member does not serve yet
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
		b := New(Config{Bytes: 64 << 20})
		full := b.anonymous.Hold(fairshare.Calls)
		full.Resize(b.anonymous.Max(fairshare.Calls))
		refusals := new(latchkeyv1.Responses)
		for range 1024 {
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
		b := New(Config{Bytes: 64 << 20, Stopped: t.Context()})
		b.anonymous = b.allClients // the member does not serve yet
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
		require.NoError(t, sendEvent(s, make([]byte, 4<<20)))
		require.ErrorIs(t, context.Cause(ctx), errUnread)
	})
}

func TestJSONRenewalsNeedNoRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := New(Config{Bytes: 64 << 20})
		b.anonymous = b.allClients // the member does not serve yet
		for _, k := range []fairshare.Kind{fairshare.Calls, fairshare.Streams, fairshare.Events} {
			full := b.allClients.Hold(k)
			full.Resize(b.allClients.Max(k))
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
	b := New(Config{Bytes: 64 << 20, MessageBytes: 2 << 20})
	_, body := b.NewBody(t.Context(), "")
	require.NoError(t, body.MakeLasting())
	require.NoError(t, body.Resize(100_000, 0))
	require.Equal(t, Stats{StreamBytes: 100_000}, b.Stats())
	require.NoError(t, body.Resize(0, 0))
	require.Equal(t, Stats{}, b.Stats())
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
		b, conn := New(Config{Bytes: 64 << 20, Stopped: t.Context()}), new(stalledConn)
		cc := newClientConn(conn)
		b.conns.Store(conn, cc)
		go b.Run()
		var receipts []*receipt
		event := make([]byte, 9<<20) // three take all the memory for events
		// leaveUnread sends different events, each on a stream that then ends.
		leaveUnread := func(events int) (err error) {
			for i := 0; i < events && err == nil; i++ {
				ctx, end := context.WithCancel(t.Context())
				s := openUnread(t, b, &receipts)
				s.conn = cc
				s.call.Context = ctx
				err = sendEvent(s, event[len(receipts):])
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
		cc.close()
		require.Zero(t, b.Stats().CallBytes)
		require.EqualValues(t, 9*streamBytes, b.Stats().StreamBytes)
		runtime.KeepAlive(receipts)
	})
}
