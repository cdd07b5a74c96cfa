package admission

import (
	"context"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// These tests pin the behaviour of grpc-go that this package relies on and that grpc-go does not promise.

const (
	clientWindowBytes = 64 << 10
	largeBytes        = 1 << 20 // more than any window or queue
)

func review(code string) string { return "grpc-go has changed: review " + code }

// rawCodec sends a mem.BufferSlice as it is, and receives into a decodeFunc.
type rawCodec struct{}

type decodeFunc func(mem.BufferSlice) error

var discard decodeFunc = func(mem.BufferSlice) error { return nil }

func (rawCodec) Name() string                                { return "" }
func (rawCodec) Marshal(v any) (mem.BufferSlice, error)      { return v.(mem.BufferSlice), nil }
func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error { return v.(decodeFunc)(data) }

func rawMessage(bytes int) mem.BufferSlice {
	return mem.BufferSlice{mem.SliceBuffer(make([]byte, bytes))}
}

// countingPool stands for a receipt.
type countingPool struct {
	mem.NopBufferPool
	freed *atomic.Int64
}

func (p *countingPool) Put(*[]byte) { p.freed.Add(1) }

// probe shows what gRPC does with a message that ends with endMark.
type probe struct {
	freed atomic.Int64
	pool  weak.Pointer[countingPool]
}

func (p *probe) message(bytes int) mem.BufferSlice {
	pool := &countingPool{freed: &p.freed}
	p.pool = weak.Make(pool)
	return append(rawMessage(bytes), mem.NewBuffer(&endMark, pool))
}

func (p *probe) timesFreed() int {
	synctest.Wait()
	return int(p.freed.Load())
}

func (p *probe) reachable() bool {
	synctest.Wait()
	runtime.GC()
	runtime.GC() // gRPC's list nodes are in a sync.Pool, where they survive one collection
	return p.pool.Value() != nil
}

// statsFunc is a stats handler for the events of calls.
type statsFunc func(stats.RPCStats)

func (statsFunc) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (statsFunc) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (statsFunc) HandleConn(context.Context, stats.ConnStats)                       {}
func (f statsFunc) HandleRPC(_ context.Context, s stats.RPCStats)                   { f(s) }

// stockGRPC is a server and a client of grpc-go in memory. The handlers give their side of each call to the test.
type stockGRPC struct {
	t        *testing.T
	conn     *grpc.ClientConn
	streams  chan grpc.ServerStream
	decoders chan func(any) error // of unary calls
	ctx      context.Context      // of the client's calls
	cancel   context.CancelFunc
	stop     func() // closes the server's connections
}

func newStockGRPC(t *testing.T, options ...grpc.ServerOption) *stockGRPC {
	g := &stockGRPC{t: t, streams: make(chan grpc.ServerStream, 1), decoders: make(chan func(any) error, 1)}
	g.ctx, g.cancel = context.WithCancel(t.Context())
	serveStream := func(_ any, s grpc.ServerStream) error {
		g.streams <- s
		<-t.Context().Done()
		return nil
	}
	serveUnary := func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		g.decoders <- decode
		<-t.Context().Done()
		return nil, context.Canceled
	}
	server := grpc.NewServer(append([]grpc.ServerOption{
		grpc.ForceServerCodecV2(rawCodec{}), grpc.StaticStreamWindowSize(StreamWindowBytes), grpc.UnknownServiceHandler(serveStream),
	}, options...)...)
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "test", Methods: []grpc.MethodDesc{{MethodName: "Unary", Handler: serveUnary}}}, nil)
	socket := bufconn.Listen(largeBytes)
	go func() { _ = server.Serve(socket) }()
	g.stop = server.Stop
	t.Cleanup(g.stop)

	var err error
	g.conn, err = grpc.NewClient("passthrough:///test",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return socket.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(clientWindowBytes),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(rawCodec{})))
	require.NoError(t, err)
	t.Cleanup(func() { _ = g.conn.Close() })
	return g
}

func (g *stockGRPC) open(method string, options ...grpc.CallOption) grpc.ClientStream {
	client, err := g.conn.NewStream(g.ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method, options...)
	require.NoError(g.t, err)
	return client
}

func (g *stockGRPC) stream(options ...grpc.CallOption) (grpc.ClientStream, grpc.ServerStream) {
	client := g.open("/test/Stream", options...)
	return client, <-g.streams
}

func (g *stockGRPC) unary() (client grpc.ClientStream, decode func(any) error) {
	client = g.open("/test/Unary")
	synctest.Wait()
	require.Len(g.t, g.decoders, 1, review("call.receiveOne: a unary handler must start before its request is read"))
	return client, <-g.decoders
}

func TestGRPCFreesEachMessageWhenItIsWritten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := newStockGRPC(t).stream()
		var first, second probe
		require.NoError(t, server.SendMsg(first.message(clientWindowBytes)))
		require.NoError(t, server.SendMsg(second.message(largeBytes)))
		require.Zero(t, first.timesFreed(), review("endMark and receipt: a message was freed before its last bytes were written"))
		require.True(t, first.reachable() && second.reachable(), review("clientConn.age: a queued message must keep its pool alive"))
		require.NoError(t, client.RecvMsg(discard))
		require.Equal(t, 1, first.timesFreed(), review("endMark and receipt: an empty last buffer must return to its pool"))
		require.Zero(t, second.timesFreed(), review("Stream.SendMsg: messages must be freed in order"))
	})
}

func TestGRPCFreesTheMessagesOfACanceledStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newStockGRPC(t)
		_, server := g.stream()
		var begun, queued probe
		require.NoError(t, server.SendMsg(begun.message(clientWindowBytes)))
		require.NoError(t, server.SendMsg(queued.message(1)))
		synctest.Wait()
		g.cancel()
		require.Equal(t, 1, begun.timesFreed(), review("receipt and messageCost.ended"))
		require.Equal(t, 1, queued.timesFreed(), review("receipt and messageCost.ended"))
	})
}

func TestGRPCDoesNotFreeTheMessagesOfABrokenConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newStockGRPC(t)
		_, server := g.stream()
		var p probe
		require.NoError(t, server.SendMsg(p.message(largeBytes)))
		synctest.Wait()
		g.stop()
		require.Zero(t, p.timesFreed(), review("clientConn.close, which may no longer be needed"))
	})
}

func TestGRPCLosesAMessageThatCrossesAReset(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var g *stockGRPC
		// The first SendMsg reports the headers after it has checked the stream, and before it queues the message.
		g = newStockGRPC(t, grpc.StatsHandler(statsFunc(func(s stats.RPCStats) {
			if _, ok := s.(*stats.OutHeader); ok {
				g.cancel()
				synctest.Wait()
			}
		})))
		_, server := g.stream()
		var p probe
		require.NoError(t, server.SendMsg(p.message(1)), review("unsent.weak, which may no longer be needed"))
		require.Zero(t, p.timesFreed(), review("unsent.weak, which may no longer be needed"))
		require.False(t, p.reachable(), review("clientConn.age: the pool of a lost message must become garbage"))
	})
}

func TestGRPCBlocksASenderAtQueueBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const messageBytes, prefixBytes = 1 << 10, 5
		_, server := newStockGRPC(t).stream()
		var sent atomic.Int64
		go func() {
			for sent.Load() < largeBytes && server.SendMsg(rawMessage(messageBytes-prefixBytes)) == nil {
				sent.Add(messageBytes)
			}
		}()
		synctest.Wait()
		require.EqualValues(t, clientWindowBytes+queueBytes, sent.Load(), review("queueBytes and runBytes"))
	})
}

func TestGRPCWriteStatusWakesTheSenderAndKeepsTheQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := newStockGRPC(t).stream()
		var p probe
		require.NoError(t, server.SendMsg(p.message(largeBytes)))
		blocked := make(chan error, 1)
		go func() { blocked <- server.SendMsg(rawMessage(1)) }()
		synctest.Wait()
		require.Empty(t, blocked, review("queueBytes"))

		writer, ok := grpc.ServerTransportStreamFromContext(server.Context()).(statusWriter)
		require.True(t, ok, review("statusWriter and Stream.abort"))
		require.NoError(t, writer.WriteStatus(status.Convert(errUnread)))
		synctest.Wait()
		require.Len(t, blocked, 1, review("Stream.abort: WriteStatus must wake a blocked SendMsg"))
		require.Error(t, server.Context().Err(), review("messageCost.ended: WriteStatus must end the context"))
		require.Zero(t, p.timesFreed(), review("messageCost.moveToStreams and decideUnread: an ended stream kept its messages"))
		require.NoError(t, client.RecvMsg(discard), review("Stream.abort: the queued messages come first"))
		require.ErrorIs(t, client.RecvMsg(discard), errUnread, review("Stream.abort: the client must get the status"))
	})
}

func TestGRPCCompressesResponsesLikeRequestsUnlessToldOtherwise(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newStockGRPC(t)
		for _, name := range []string{"", "gzip"} {
			_, server := g.stream(grpc.UseCompressor(name))
			names, ok := grpc.ServerTransportStreamFromContext(server.Context()).(compressorNames)
			require.True(t, ok, review("compressorNames"))
			require.Equal(t, name, names.RecvCompress(), review("call.noteArrival"))
			require.Equal(t, name, names.SendCompress(), review("sendUncompressed"))
			sendUncompressed(server.Context())
			var p probe
			require.NoError(t, server.SendMsg(p.message(largeBytes)))
			require.Zero(t, p.timesFreed(), review("sendUncompressed: the message was compressed or copied"))
		}
	})
}

func TestGRPCBuffersOneWindowOfARequestUntilItIsRead(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const prefixBytes = 5
		g := newStockGRPC(t)
		for bytes, written := range map[int]int{StreamWindowBytes: 1, StreamWindowBytes + 1: 0} {
			client, decode := g.unary()
			_ = client.Context() // the client keeps no message for a retry from now on
			var p probe
			require.NoError(t, client.SendMsg(p.message(bytes-prefixBytes)))
			require.NoError(t, client.CloseSend())
			require.Equal(t, written, p.timesFreed(), review("receiveQueue and clientConn.unreadCallBytes"))
			decoded := 0
			require.NoError(t, decode(decodeFunc(func(data mem.BufferSlice) error {
				decoded = data.Len()
				return nil
			})))
			require.Equal(t, bytes-prefixBytes, decoded, review("codec.Unmarshal: it must get the whole message and the handler's value"))
		}
	})
}

func TestGRPCLetsACodecWaitAndReportsItsErrorAsInternal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newStockGRPC(t)
		client, server := g.stream()
		require.NoError(t, client.SendMsg(rawMessage(1)))
		require.Error(t, server.RecvMsg(decodeFunc(func(mem.BufferSlice) error {
			g.open("/test/Stream")
			synctest.Wait()
			assert.Len(t, g.streams, 1, review("codec.Unmarshal: its wait must not stop the connection"))
			return errCallsFull
		})))
		require.Equal(t, codes.Internal, status.Code(client.RecvMsg(discard)), review("incoming.err, which may no longer be needed"))
	})
}

func TestGRPCShowsAStatsHandlerTheCodecsValues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var in, out any
		client, server := newStockGRPC(t, grpc.StatsHandler(statsFunc(func(s stats.RPCStats) {
			switch event := s.(type) {
			case *stats.InPayload:
				in = event.Payload
			case *stats.OutPayload:
				out = event.Payload
			}
		}))).stream()
		require.NoError(t, client.SendMsg(rawMessage(1)))
		require.NoError(t, server.RecvMsg(discard))
		require.NoError(t, server.SendMsg(rawMessage(1)))
		require.IsType(t, discard, in, review("PlainStats, and call.receive, which reuses the value after RecvMsg"))
		require.IsType(t, mem.BufferSlice{}, out, review("PlainStats"))
	})
}

func TestGRPCRefusesALargeMessageBeforeTheCodec(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := newStockGRPC(t, grpc.MaxRecvMsgSize(1)).stream()
		require.NoError(t, client.SendMsg(rawMessage(2)))
		want := status.Error(codes.ResourceExhausted, "grpc: received message larger than max (2 vs. 1)")
		require.ErrorIs(t, server.RecvMsg(discard), want, review("call.receiveOne, and the copy of this error in rpc's encodeRequest"))
	})
}

func TestGRPCDecodesASecondRequestOfAUnaryCall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, decode := newStockGRPC(t, grpc.ForceServerCodecV2(Codec())).unary()
		require.NoError(t, client.SendMsg(rawMessage(0)))
		require.NoError(t, client.SendMsg(rawMessage(0)))
		b := New(Config{Bytes: 64 << 20, MessageBytes: 2 << 20})
		c, err := b.BeginCall(t.Context(), pb.KV_Put_FullMethodName)
		require.NoError(t, err)
		err = c.Receive(new(pb.PutRequest), decode)
		require.Equal(t, codes.Internal, status.Code(err), review("call.admitRequest"))
		c.Release()
		require.Zero(t, b.Stats(), "both requests are released")
	})
}
