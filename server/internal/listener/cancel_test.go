package listener

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

const (
	// initialWindowBytes is HTTP/2's window before any update.
	initialWindowBytes = 65535
	// withheldBytesMax is how much the server collects before it updates a window.
	withheldBytesMax = 4 << 10
)

// A surplus would add up until the window overflows, and a deficit until the connection stalls.
func TestCanceledRequestsReturnTheirWindowExactlyOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, Plain, Bounds{})
		r.OpenGRPC()
		c := r.rawClient(noPush)
		require.Equal(t, "204", c.request(false)[0][":status"])
		before := c.window
		body := make([]byte, 2*withheldBytesMax) // the start of a message of 16 KiB
		body[3] = 0x40
		for i := range 300 {
			contentType := []string{"application/grpc", "application/json"}[i%2]
			stream := c.open(false, ":method", "POST", ":scheme", "http", ":path", testMethod, ":authority", "member", "content-type", contentType)
			require.NoError(t, c.WriteData(stream, false, body))
			c.window -= len(body)
			if i%3 == 2 { // the body has been read when the reset arrives
				synctest.Wait()
			}
			require.NoError(t, c.WriteRSTStream(stream, http2.ErrCodeCancel))
			synctest.Wait()
			require.NoError(t, c.WritePing(false, [8]byte{}))
			require.NoError(t, c.until(isFrame[*http2.PingFrame]))
			require.Equal(t, before, c.window, "after %d requests; %s", i+1, review("the choice of server in newHTTPServer"))
		}
		require.Equal(t, "0", c.request(true)[1]["grpc-status"])
	})
}

// cancelCall makes a call, and cancels it when the handler has announced it on began.
func cancelCall(t *testing.T, cc *grpc.ClientConn, began <-chan *servedConn) (conn *servedConn) {
	ctx, cancel := context.WithCancel(t.Context())
	stream := openStream(ctx, t, cc)
	conn = <-began
	cancel()
	require.Equal(t, codes.Canceled, status.Code(stream.RecvMsg(new(message))))
	return conn
}

// holdCalls makes the gRPC server announce each call, and never respond.
func (r *rig) holdCalls() <-chan *servedConn {
	began := make(chan *servedConn)
	r.handle(func(stream grpc.ServerStream) error {
		began <- connOf(stream)
		<-stream.Context().Done()
		return nil
	})
	return began
}

func TestCancelingACallOfAFullConnectionEndsOnlyThatCall(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		for range testStreams - 1 {
			roundTrip(t, openStream(t.Context(), t, cc))
		}
		began := r.holdCalls()
		for range 20 {
			cancelCall(t, cc, began)
			synctest.Wait()
			require.Equal(t, connectivity.Ready, cc.GetState())
		}
		require.EqualValues(t, 1, r.dials.Load())
	})
}

func TestRelayReplacesAConnectionThatMayHaveLostItsWindow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, Plain, Bounds{})
		r.OpenGRPC()
		cc := grpcClient(t, r.dial, true)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		watch := openStream(ctx, t, cc)
		roundTrip(t, watch)

		began := r.holdCalls()
		first := cancelCall(t, cc, began)
		for range abandonedMax - 1 {
			require.Same(t, first, cancelCall(t, cc, began))
		}
		synctest.Wait()
		require.NotSame(t, first, cancelCall(t, cc, began))
		roundTrip(t, watch)
		cancel()
		synctest.Wait()
		require.Error(t, first.Context().Err(), "it is closed with its last call")
		require.EqualValues(t, 1, r.dials.Load())
	})
}

func TestPanicIsLoggedAndEndsOnlyItsRequest(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		r.cfg.HTTP = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("broken") })
		c := r.rawClient(noPush)
		c.begin(false)
		require.NoError(t, c.until(isFrame[*http2.RSTStreamFrame]))
		synctest.Wait()
		require.Regexp(t, `level=ERROR .* panic=broken stack=".*cancel_test\.go`, r.log.String())
		require.Equal(t, "0", c.request(true)[1]["grpc-status"])
	})
}
