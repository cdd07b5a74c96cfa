package listener

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

var noPush = http2.Setting{ID: http2.SettingEnablePush}

// eachModeInBubble runs a test with and without TLS, in virtual time. gRPC is not open yet.
func eachModeInBubble(t *testing.T, bounds Bounds, test func(*testing.T, *rig)) {
	for name, mode := range map[string]Mode{"plain": Plain, "TLS": Secure} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { test(t, newRig(t, mode, bounds)) })
		})
	}
}

// A proxy forwards its clients' User-Agent. Node's HTTP/2 client sends no settings.
func TestOneConnectionCarriesBoth(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		for _, proxy := range []bool{true, false} {
			for _, idle := range []time.Duration{0, 2 * time.Second, IdleTimeout / 4} {
				for _, callFirst := range []bool{true, false} {
					if callFirst && !proxy && r.tls == nil {
						continue // it cannot be told from a gRPC library
					}
					c, agent := r.rawClient(), "node"
					if proxy {
						c, agent = r.rawClient(noPush), "grpc-go/1.85.0"
					}
					for i := range 4 {
						if time.Sleep(idle); idle > 0 {
							require.NoError(t, c.WritePing(false, [8]byte{}))
							require.NoError(t, c.until(isFrame[*http2.PingFrame]))
						}
						isCall := callFirst == (i%2 == 0)
						blocks, what := c.request(isCall, "user-agent", agent), fmt.Sprint(proxy, idle, callFirst, i)
						if isCall {
							require.Equal(t, "0", blocks[len(blocks)-1]["grpc-status"], what)
						} else {
							require.Equal(t, "204", blocks[0][":status"], what)
						}
					}
					require.Equal(t, 1, c.acks, "one SETTINGS frame was sent")
				}
			}
		}
	})
}

// connOf returns the connection of a call.
func connOf(stream grpc.ServerStream) *servedConn {
	p, _ := peer.FromContext(stream.Context())
	return p.LocalAddr.(connAddr).servedConn
}

func TestGRPCLibrariesAreNotRelayed(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		r.handle(func(stream grpc.ServerStream) error {
			if _, ok := connOf(stream).Conn.(relayedConn); ok {
				return status.Error(codes.Aborted, "relayed")
			}
			return echoMessages(stream)
		})
		cc := grpcClient(t, r.dial, false, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, PermitWithoutStream: true}))
		cc.Connect()
		time.Sleep(IdleTimeout - time.Second)
		require.NoError(t, call(t.Context(), cc))
		require.EqualValues(t, 1, r.dials.Load(), "its pings were answered")

		core := r.rawClient(noPush, http2.Setting{ID: settingTrueBinary, Val: 1})
		require.Equal(t, "0", core.request(true, "user-agent", "grpc-python/1.62.0")[1]["grpc-status"])
		require.Equal(t, codes.Aborted, status.Code(call(t.Context(), grpcClient(t, r.dial, true))))
	})
}

// eachRouteInBubble runs a test for a connection that grpc-go reads, and for one that is relayed.
func eachRouteInBubble(t *testing.T, test func(t *testing.T, r *rig, cc *grpc.ClientConn)) {
	for name, general := range map[string]bool{"direct": false, "relayed": true} {
		t.Run(name, func(t *testing.T) {
			eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
				test(t, r, grpcClient(t, r.dial, general, grpc.WithStaticStreamWindowSize(testWindowBytes)))
			})
		})
	}
}

func TestGRPCIsHeldUntilItIsOpen(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		cc.Connect()
		mixed := r.rawClient(noPush)
		require.Equal(t, "204", mixed.request(false)[0][":status"])
		require.Equal(t, "14", mixed.request(true)[0]["grpc-status"])
		require.Equal(t, connectivity.Connecting, cc.GetState())
		time.AfterFunc(time.Second, r.OpenGRPC)
		require.Equal(t, "0", mixed.request(true)[1]["grpc-status"])
		require.NoError(t, call(t.Context(), cc))
	})
}

func TestCallsKeepTheirPeerAndMetadata(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		r.handle(func(stream grpc.ServerStream) error {
			p, _ := peer.FromContext(stream.Context())
			seen := metadata.Pairs("from", p.Addr.String())
			if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
				seen.Set("name", info.State.PeerCertificates[0].Subject.CommonName)
			}
			stream.SetTrailer(metadata.MD{"token-bin": metadata.ValueFromIncomingContext(stream.Context(), "token-bin")})
			_ = stream.SendHeader(seen)
			return status.Error(codes.NotFound, "100 % é")
		})
		var header, trailer metadata.MD
		err := call(metadata.AppendToOutgoingContext(t.Context(), "token-bin", "\x00\xff"), cc, grpc.Header(&header), grpc.Trailer(&trailer))
		require.EqualError(t, err, "rpc error: code = NotFound desc = 100 % é")
		want := metadata.Pairs("content-type", "application/grpc", "from", "bufconn")
		if r.tls != nil {
			want.Set("name", "alice")
		}
		require.Equal(t, want, header)
		require.Equal(t, metadata.Pairs("token-bin", "\x00\xff"), trailer)
	})
}

func TestRelayedErrors(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		c := r.rawClient(noPush)
		r.handle(func(grpc.ServerStream) error { return status.Error(codes.NotFound, "no") })
		require.Equal(t, []map[string]string{{":status": "200", "content-type": "application/grpc", "grpc-status": "5", "grpc-message": "no"}},
			c.request(true), "Trailers-Only")
		r.handle(func(grpc.ServerStream) error {
			<-t.Context().Done()
			return nil
		})
		require.Equal(t, "4", c.request(true, "grpc-timeout", "300m")[0]["grpc-status"])
	})
}

// A side that does not read stops the other, and no other stream of the connection.
func TestFlowControl(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		const messageBytes, messagesMax = 16 << 10, 100
		var sent [2]atomic.Int64
		flood := func(send func(m any) error, count *atomic.Int64) {
			for count.Load() < messagesMax && send(&message{Value: make([]byte, messageBytes)}) == nil {
				count.Add(1)
			}
		}
		ended := make(chan struct{})
		r.handle(func(stream grpc.ServerStream) error {
			defer close(ended)
			flood(stream.SendMsg, &sent[0])
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		go flood(openStream(ctx, t, cc).SendMsg, &sent[1])
		time.Sleep(time.Second)
		require.Less(t, max(sent[0].Load(), sent[1].Load())*messageBytes, int64(4*testWindowBytes))
		r.handle(echoMessages)
		require.NoError(t, call(t.Context(), cc))
		cancel()
		<-ended
	})
}

// Calls that wait for admission are not read. They must not stop the calls that they wait for.
func TestUnreadStreamsLeaveRoomForOthers(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		r.handle(func(stream grpc.ServerStream) error {
			<-stream.Context().Done()
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		large := &message{Value: make([]byte, 3*testWindowBytes)}
		for range testStreams - 1 {
			require.NoError(t, openStream(ctx, t, cc).SendMsg(large))
		}
		time.Sleep(time.Second)
		r.handle(echoMessages)
		require.NoError(t, call(ctx, cc))
	})
}

func TestStreamLimit(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		ctx, cancel := context.WithCancel(t.Context())
		for range testStreams {
			roundTrip(t, openStream(ctx, t, cc))
		}
		began := time.Now()
		time.AfterFunc(time.Second, cancel)
		for range 2 * testStreams {
			require.NoError(t, call(t.Context(), cc))
		}
		require.Equal(t, time.Second, time.Since(began))
	})
}

func TestShutdownFinishesCalls(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		stream, unused := openStream(t.Context(), t, cc), r.rawClient()
		roundTrip(t, stream)
		require.NoError(t, unused.until(isFrame[*http2.SettingsFrame]))
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			r.Shutdown(t.Context())
		}()
		require.NoError(t, unused.until(isFrame[*http2.GoAwayFrame]))
		time.Sleep(time.Second)
		require.NotEqual(t, connectivity.Ready, cc.GetState())
		roundTrip(t, stream)
		require.NoError(t, stream.CloseSend())
		require.Equal(t, io.EOF, stream.RecvMsg(new(message)))
		<-stopped
	})
}

func TestAbortClosesTheClientsConnection(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		r.handle(func(stream grpc.ServerStream) error {
			connOf(stream).Abort()
			<-connOf(stream).Context().Done()
			return nil
		})
		require.Equal(t, codes.Unavailable, status.Code(call(t.Context(), cc)))
		synctest.Wait()
		require.Zero(t, r.gate.Stats().Connections)
	})
}

// A stream, such as a watch, keeps a connection for as long as its client answers pings.
func TestIdleConnectionsAreClosed(t *testing.T) {
	eachRouteInBubble(t, func(t *testing.T, r *rig, cc *grpc.ClientConn) {
		r.OpenGRPC()
		ctx, cancel := context.WithCancel(t.Context())
		watch := openStream(ctx, t, cc)
		r.rawClient()                   // sends no request
		r.rawClient().begin(true)       // answers no ping
		r.rawClient(noPush).begin(true) // the same
		time.Sleep(IdleTimeout + time.Second)
		require.Equal(t, 1, r.gate.Stats().Connections)
		time.Sleep(time.Hour)
		roundTrip(t, watch)
		cancel()
		time.Sleep(IdleTimeout + 10*time.Second)
		require.Zero(t, r.gate.Stats().Connections)
		require.NoError(t, call(t.Context(), cc))
	})
}

// gRPC closes a relay's idle connection while plain requests keep the client's open.
func TestRelayReconnects(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		c := r.rawClient(noPush)
		for range 2 {
			require.Equal(t, "0", c.request(true)[1]["grpc-status"])
			for range 5 {
				time.Sleep(IdleTimeout / 3)
				require.Equal(t, "204", c.request(false)[0][":status"])
			}
		}
	})
}

func TestPingsBeforeTheFirstRequestAreLimited(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		c := r.rawClient()
		require.NoError(t, c.until(isFrame[*http2.SettingsFrame]))
		for range 6 {
			require.NoError(t, c.WritePing(false, [8]byte{}))
		}
		for {
			f, err := c.ReadFrame()
			require.NoError(t, err)
			if goAway, ok := f.(*http2.GoAwayFrame); ok {
				require.Equal(t, http2.ErrCodeEnhanceYourCalm, goAway.ErrCode)
				return
			}
		}
	})
}

func TestConnectionLimit(t *testing.T) {
	eachModeInBubble(t, Bounds{Connections: 3, Origin: "--max-connections"}, func(t *testing.T, r *rig) {
		const text = "latchkey: too many connections: the member accepts 3 (--max-connections)"
		r.OpenGRPC()
		watch, between := openStream(t.Context(), t, grpcClient(t, r.dial, false)), grpcClient(t, r.dial, false)
		require.NoError(t, call(t.Context(), between))
		silent := r.rawClient()

		late := grpcClient(t, r.dial, false)
		require.EqualError(t, call(t.Context(), late), "rpc error: code = ResourceExhausted desc = "+text)
		err := grpcClient(t, r.dial, false).Invoke(t.Context(), "/etcdserverpb.Watch/Watch", new(message), new(message))
		require.EqualError(t, err, "rpc error: code = Unavailable desc = "+text)
		web := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return r.dial(ctx) }}}
		response, err := web.Get("http://member/health")
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, "503 "+text+"\n", fmt.Sprintf("%d %s", response.StatusCode, body))
		require.Error(t, r.rawClient().until(func(http2.Frame) bool { return false }), "a refused connection ends without a request too")

		time.Sleep(DefaultHandshakeTimeout)
		require.NoError(t, call(t.Context(), late))
		require.Error(t, silent.until(func(http2.Frame) bool { return false }))
		time.Sleep(DefaultHandshakeTimeout)
		require.ErrorContains(t, call(t.Context(), grpcClient(t, r.dial, false)), text)
		roundTrip(t, watch)
		require.NoError(t, call(t.Context(), between))
	})
}

func TestAckFilterTakesAnyParts(t *testing.T) {
	frames := func(acks int) []byte {
		var b bytes.Buffer
		f := http2.NewFramer(&b, nil)
		require.NoError(t, f.WriteSettings())
		require.NoError(t, f.WriteData(1, false, []byte{0, 0, 0, 4, 1, 0, 0, 0, 0})) // the bytes of an acknowledgement
		for range acks {
			require.NoError(t, f.WriteSettingsAck())
		}
		require.NoError(t, f.WritePing(true, [8]byte{}))
		return append([]byte(http2.ClientPreface), b.Bytes()...)
	}
	for size := 1; size <= len(frames(2)); size++ {
		var got []byte
		f := ackFilter{skip: len(http2.ClientPreface)}
		for part := range slices.Chunk(frames(2), size) {
			got = append(got, f.filter(part)...)
		}
		require.Equal(t, frames(1), got, size)
	}
}
