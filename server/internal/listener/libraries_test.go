package listener

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// These tests pin the behaviour of grpc-go, x/net and net/http that this package relies on and that they do not promise.

func review(code string) string { return "grpc-go, x/net or net/http has changed: review " + code }

// serveOne gives serve a listener with one connection, and returns the client's end. wrap makes the server's.
func serveOne(t *testing.T, serve func(net.Listener) error, wrap func(net.Conn) net.Conn) net.Conn {
	client, server := pipe()
	l := newHandoff()
	go func() { _ = serve(l) }()
	l.pass(wrap(server))
	t.Cleanup(func() {
		_ = client.Close()
		_ = l.Close()
	})
	return client
}

func unwrapped(c net.Conn) net.Conn { return c }

// stockGRPC returns a server of grpc-go that announces its calls, and never responds.
func stockGRPC(t *testing.T, options ...grpc.ServerOption) (*grpc.Server, <-chan context.Context) {
	calls := make(chan context.Context, 1)
	g := grpc.NewServer(append(options, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		calls <- s.Context()
		<-t.Context().Done()
		return nil
	}))...)
	t.Cleanup(g.Stop)
	return g, calls
}

// stockHTTP returns x/net's server with this package's settings, and a client that reaches it without a sniffer.
func stockHTTP(t *testing.T, handler http.HandlerFunc) (*http.Server, *rawClient) {
	owner := &Server{ctx: t.Context(), cfg: Config{Logger: slog.New(slog.DiscardHandler)}}
	server := owner.newHTTPServer()
	server.Handler = handler
	return server, newRawClient(t, serveOne(t, server.Serve, unwrapped))
}

func respondEmpty(http.ResponseWriter, *http.Request) {}

// stockUpstream returns net/http's client with a relay's settings.
func stockUpstream(t *testing.T, c net.Conn) *http.ClientConn {
	conn, err := connectUpstream(t.Context(), func(context.Context, string, string) (net.Conn, error) { return c, nil })
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// callUpstream makes a call with a deadline of one second.
func callUpstream(conn *http.ClientConn) error {
	response, err := conn.RoundTrip(&http.Request{
		Method: http.MethodPost,
		URL:    &url.URL{Scheme: "http", Host: "relay", Path: testMethod},
		Header: http.Header{"Content-Type": {"application/grpc"}, "Grpc-Timeout": {"1S"}},
	})
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// readPreface reads a client's preface, and returns a peer for its further frames.
func readPreface(t *testing.T, c net.Conn) (*rawClient, map[http2.SettingID]uint32) {
	_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
	require.NoError(t, err)
	frames := &rawClient{Framer: http2.NewFramer(c, c), t: t}
	frames.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	settings := make(map[http2.SettingID]uint32)
	first, err := frames.ReadFrame()
	require.NoError(t, err)
	require.NoError(t, first.(*http2.SettingsFrame).ForeachSetting(func(s http2.Setting) error {
		settings[s.ID] = s.Val
		return nil
	}))
	return frames, settings
}

// nextFrame skips to the next frame of a type.
func nextFrame[F http2.Frame](c *rawClient, code string) (frame F) {
	require.NoError(c.t, c.until(func(f http2.Frame) (ok bool) {
		frame, ok = f.(F)
		return ok
	}), review(code))
	return frame
}

func TestGRPCClientLeavesPushEnabledAndWaitsForSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ours, theirs := pipe()
		cc := grpcClient(t, func(context.Context) (net.Conn, error) { return theirs, nil }, false)
		go func() { _ = call(t.Context(), cc) }()
		frames, settings := readPreface(t, ours)
		require.NotContains(t, settings, http2.SettingEnablePush, review("sniffer.general: grpc-go's calls would be relayed"))
		synctest.Wait()
		require.Equal(t, connectivity.Connecting, cc.GetState(), review("OpenGRPC and refusalDelay, which withhold SETTINGS"))
		require.NoError(t, frames.WriteSettings())
		headers := nextFrame[*http2.MetaHeadersFrame](frames, "sniffer.greet")
		require.Contains(t, field(headers, "user-agent"), "grpc-go/", review("sniffer.firstRequest and warnOfProxy"))
	})
}

func TestHTTPClientDisablesPushAndTakesTheRelaysWindows(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ours, theirs := pipe()
		stockUpstream(t, theirs)
		frames, settings := readPreface(t, ours)
		push, stated := settings[http2.SettingEnablePush]
		require.True(t, stated && push == 0, review("sniffer.general"))
		require.EqualValues(t, relayWindowBytes, settings[http2.SettingInitialWindowSize], review("servedConn.StreamBytes and abandonedMax"))
		update := nextFrame[*http2.WindowUpdateFrame](frames, "upstreamWindowBytes")
		require.InDelta(t, upstreamWindowBytes, update.Increment, initialWindowBytes, review("upstreamWindowBytes and abandonedMax"))
	})
}

// spyCredentials shows the connection that gRPC gives to its credentials.
type spyCredentials struct {
	credentials.TransportCredentials
	see func(net.Conn)
}

func (h spyCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	h.see(c)
	return h.TransportCredentials.ServerHandshake(c)
}

func TestGRPCServerPassesOnTheConnectionAndItsLocalAddr(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var seen net.Conn
		g, calls := stockGRPC(t, grpc.Creds(spyCredentials{insecure.NewCredentials(), func(c net.Conn) { seen = c }}))
		wrap := func(c net.Conn) net.Conn { return grpcConn{new(Server).newConn(c, func(*servedConn) {})} }
		newRawClient(t, serveOne(t, g.Serve, wrap)).begin(true)
		p, _ := peer.FromContext(<-calls)
		require.IsType(t, grpcConn{}, seen, review("established.ServerHandshake"))
		require.IsType(t, connAddr{}, p.LocalAddr, review("grpcConn.LocalAddr, SlotOf and admission's Budget.connOf"))
	})
}

func TestGRPCServerResetsAStreamWithCancelAtItsDeadline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, _ := stockGRPC(t)
		conn := stockUpstream(t, serveOne(t, g.Serve, unwrapped))
		defer time.AfterFunc(time.Minute, g.Stop).Stop()
		var reset http2.StreamError
		require.ErrorAs(t, callUpstream(conn), &reset, review("interrupted: net/http's error must convert to x/net's"))
		require.Equal(t, http2.ErrCodeCancel, reset.Code, review("interrupted"))
	})
}

func TestHTTPClientIsUnavailableAfterGoAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ours, theirs := pipe()
		conn := stockUpstream(t, theirs)
		frames, _ := readPreface(t, ours)
		require.NoError(t, frames.WriteSettings())
		go func() { _ = callUpstream(conn) }()
		nextFrame[*http2.MetaHeadersFrame](frames, "relay.ServeHTTP")
		require.Positive(t, conn.Available(), review("relay.ServeHTTP"))
		require.NoError(t, frames.WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil))
		synctest.Wait()
		require.Zero(t, conn.Available(), review("relay.ServeHTTP, which detects a GOAWAY by this"))
		require.NoError(t, ours.Close())
		synctest.Wait()
		require.Error(t, conn.Err(), review("relay.acquire, which replaces a closed upstream"))
	})
}

func TestHTTPServerAnnouncesItsWindowsAndNoPriorities(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, c := stockHTTP(t, respondEmpty)
		settings := nextFrame[*http2.SettingsFrame](c, "newHTTPServer")
		window, _ := settings.Value(http2.SettingInitialWindowSize)
		require.EqualValues(t, httpStreamWindowBytes, window, review("httpStreamWindowBytes and admission's clientConn.copies"))
		noPriorities, _ := settings.Value(http2.SettingNoRFC7540Priorities)
		require.EqualValues(t, 1, noPriorities, review("the greeting in sniffer.await"))
		c.request(false)
		require.Equal(t, httpConnectionWindowBytes, c.window, review("httpConnectionWindowBytes"))
	})
}

func TestHTTPServerRejectsASurplusSettingsAck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, c := stockHTTP(t, respondEmpty)
		c.request(false)
		require.Equal(t, 1, c.acks, review("greetedConn, which drops one acknowledgement"))
		require.NoError(t, c.WriteSettingsAck())
		require.Equal(t, http2.ErrCodeProtocol, nextFrame[*http2.GoAwayFrame](c, "ackFilter").ErrCode, review("ackFilter"))
	})
}

func TestHTTPServerSendsOnlyTheFinalGoAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		server, c := stockHTTP(t, respondEmpty)
		c.request(false)
		began := time.Now()
		go func() { _ = server.Shutdown(t.Context()) }()
		goAway := nextFrame[*http2.GoAwayFrame](c, "Server.Shutdown")
		require.Zero(t, time.Since(began), review("Server.Shutdown: it must reach x/net's connections"))
		require.EqualValues(t, 1, goAway.LastStreamID, review("noticeStream, which may no longer be needed"))
	})
}

func TestHTTPServerTurnsConnectionCloseIntoGoAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, c := stockHTTP(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") })
		began := time.Now()
		c.begin(false)
		nextFrame[*http2.GoAwayFrame](c, "refuse and relay.ServeHTTP")
		require.Zero(t, time.Since(began), review("refuse and relay.ServeHTTP"))
	})
}

func TestHTTPServerEndsAnUnflushedResponseWithItsHeaders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, c := stockHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
			callHeader(w)
			w.WriteHeader(http.StatusOK)
		})
		c.begin(false)
		headers := nextFrame[*http2.MetaHeadersFrame](c, "failCall")
		require.True(t, headers.StreamEnded(), review("failCall and relay.ServeHTTP, which send Trailers-Only"))
		require.Empty(t, headers.RegularFields(), review("callHeader"))
	})
}
