package grpcbuf

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// These tests pin the behaviour of grpc-go that this package relies on and that grpc-go does not promise.

const review = "grpc-go has changed: review "

func TestGRPCsOwnPoolTakesAMebibyteAbove32KiB(t *testing.T) {
	require.Equal(t, 1<<20, cap(*mem.DefaultBufferPool().Get(32<<10 + 1)), review+"whether this package is still needed")
}

func TestGRPCPoolsBuffersAbove1KiB(t *testing.T) {
	require.True(t, mem.IsBelowBufferPoolingThreshold(1<<10), review+"the smallest size in newPool")
	require.False(t, mem.IsBelowBufferPoolingThreshold(1<<10+1), review+"the smallest size in newPool")
}

func TestGRPCsTieredPoolReturnsTheExactLength(t *testing.T) {
	b := *newPool().tiers.Get(3000)
	require.Equal(t, 3000, len(b), review+"Marshal, which sends the buffer at the length that it got")
	require.Equal(t, 4096, cap(b), review+"newPool")
}

func TestGRPCAddsNoContentSubtypeForAnUnnamedCodec(t *testing.T) {
	socket := bufconn.Listen(64 << 10)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		return s.SendMsg(wrapperspb.String(metadata.ValueFromIncomingContext(s.Context(), "content-type")[0]))
	}))
	go func() { _ = server.Serve(socket) }()
	defer server.Stop()
	conn, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return socket.DialContext(ctx) }))
	require.NoError(t, err)
	defer conn.Close()
	var contentType wrapperspb.StringValue
	err = conn.Invoke(t.Context(), "/test/Call", wrapperspb.String(""), &contentType, grpc.ForceCodecV2(Codec{}))
	require.NoError(t, err, review+"Codec.Name")
	require.Equal(t, "application/grpc", contentType.Value, review+"Codec.Name")
}
