package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testTimeout = 30 * time.Second

// open listens in a mode until the test ends.
func open(t *testing.T, g *Gate, mode Mode) (l net.Listener, addr string) {
	plain := memnet.Listen(t)
	pair := certtest.New(t).Issue("server")
	l = completeHandshakes(g.Listen(plain, mode, &tls.Config{Certificates: []tls.Certificate{pair.Certificate}}))
	t.Cleanup(func() { _ = l.Close() })
	return l, plain.Addr().String()
}

// completed is a listener whose connections have done their handshakes, as a Server does them.
type completed struct {
	*handoff
	stop func() error
}

func (c completed) Close() error { return c.stop() }

func completeHandshakes(l net.Listener) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	to := newHandoff()
	var wg sync.WaitGroup
	wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			wg.Go(func() {
				if c := c.(*gatedConn).complete(ctx); c != nil {
					to.pass(c)
				}
			})
		}
	})
	return completed{to, func() error {
		defer wg.Wait()
		cancel()
		return errors.Join(l.Close(), to.Close())
	}}
}

func dial(t *testing.T, addr string) net.Conn {
	c, err := memnet.Dial(t.Context(), addr)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	require.NoError(t, c.SetDeadline(time.Now().Add(testTimeout)))
	return c
}

// hungUp waits until the other side has closed a connection.
func hungUp(t *testing.T, c net.Conn) {
	_, err := io.Copy(io.Discard, c)
	var timeout net.Error
	require.False(t, errors.As(err, &timeout) && timeout.Timeout(), "the connection is still open")
}

// echo accepts one connection and answers what it reads.
func echo(t *testing.T, l net.Listener) net.Conn {
	c, err := l.Accept()
	require.NoError(t, err)
	b := make([]byte, 4)
	_, err = io.ReadFull(c, b)
	require.NoError(t, err)
	_, err = c.Write(b)
	require.NoError(t, err)
	return c
}

// pinging says something and waits for the answer.
func pinging(t *testing.T, c net.Conn) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, err := io.WriteString(c, "ping")
		if err == nil {
			_, err = io.ReadFull(c, make([]byte, 4))
		}
		if err != nil {
			t.Errorf("ping: %v", err)
		}
	}()
	return done
}

func TestModes(t *testing.T) {
	for _, c := range []struct {
		name          string
		mode          Mode
		plain, secure bool
	}{{"plain", Plain, true, false}, {"secure", Secure, false, true}, {"both", Both, true, true}} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g := New(Bounds{}, nil)
				l, addr := open(t, g, c.mode)
				if c.plain {
					done := pinging(t, dial(t, addr))
					got := echo(t, l)
					<-done
					require.IsType(t, &conn{}, got)
					require.NoError(t, got.Close())
				}
				if c.secure {
					done := pinging(t, tls.Client(dial(t, addr), &tls.Config{InsecureSkipVerify: true}))
					got := echo(t, l)
					<-done
					require.True(t, got.(*tls.Conn).ConnectionState().HandshakeComplete)
					require.IsType(t, &conn{}, got.(*tls.Conn).NetConn())
					require.NoError(t, got.Close())
				}
				if !c.plain { // is turned away, and nobody else hears of it
					c := dial(t, addr)
					_, err := io.WriteString(c, "GET / HTTP/1.1\r\n\r\n")
					require.NoError(t, err)
					hungUp(t, c)
				}
			})
		})
	}
}

// A connection counts until it is closed, however often.
func TestConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log logtest.Recorder
		g := New(Bounds{Connections: 2}, log.Logger(slog.LevelInfo))
		admit := func() *slot { return g.admit(from{addr: "127.0.0.1:1"}) }
		first, second := admit(), admit()
		for range refusingMax {
			refused := admit()
			require.NotEmpty(t, refused.refusal)
			defer refused.release()
		}
		require.Nil(t, admit(), "so many are told why at a time")
		require.Equal(t, Stats{Connections: 2, Refused: refusingMax + 1}, g.Stats())
		require.Equal(t, 1, strings.Count(log.String(), "refused a client connection: too many are open"))
		first.release()
		first.release()
		third := admit()
		require.Empty(t, third.refusal)
		require.Equal(t, 2, g.Stats().Connections)
		second.release()
		third.release()
		require.Zero(t, g.Stats().Connections)
	})
}

// from is a connection that claims to be from somewhere.
type from struct {
	net.Conn
	addr string
}

func (c from) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.addr)) }
func (c from) Close() error         { return nil }

func TestPerHost(t *testing.T) {
	g := New(Bounds{PerHost: 2}, nil)
	var last *slot
	for _, c := range []struct {
		addr string
		ok   bool
	}{
		{"10.0.0.1:1", true}, {"10.0.0.1:2", true}, {"10.0.0.1:3", false}, {"[::ffff:10.0.0.1]:4", false}, {"10.0.0.2:1", true},
		{"127.0.0.1:1", true}, {"127.0.0.1:2", true}, {"127.0.0.1:3", true}, {"[::1]:1", true}, {"[::1]:2", true}, {"[::1]:3", true},
		{"[fe80::1%eth0]:1", true}, {"[fe80::1%eth1]:1", true}, {"[fe80::1]:1", false},
	} {
		s := g.admit(from{addr: c.addr})
		require.Equal(t, c.ok, s.refusal == "", c.addr)
		if c.addr == "10.0.0.1:2" {
			last = s
		}
	}
	require.Equal(t, uint64(3), g.Stats().RefusedHost)
	last.release()
	require.Empty(t, g.admit(from{addr: "10.0.0.1:5"}).refusal)
	require.Equal(t, "latchkey: too many connections: the member accepts 2 from 10.0.0.1 (--max-connections-per-host)",
		g.admit(from{addr: "10.0.0.1:6"}).refusal)
}

// A host at its limit gets the slot of its own silent connection, and never that of another host.
func TestPerHostEviction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := New(Bounds{PerHost: 2}, nil)
		admit := func(host string) *slot { return g.admit(from{addr: host + ":1"}) }
		other, used, silent := admit("10.0.0.2"), admit("10.0.0.1"), admit("10.0.0.1")
		used.use()
		require.NotEmpty(t, admit("10.0.0.1").refusal)
		time.Sleep(DefaultHandshakeTimeout)
		require.Empty(t, admit("10.0.0.1").refusal)
		require.Equal(t, []bool{false, false, true}, []bool{other.released, used.released, silent.released})
		require.NotEmpty(t, admit("10.0.0.1").refusal)
	})
}

// Handshakes that stall neither keep others out nor stay: the oldest make room, and all have a deadline.
func TestStalledHandshakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := New(Bounds{HandshakeTimeout: 3 * time.Second}, nil)
		l, addr := open(t, g, Secure)
		stalled := make([]net.Conn, handshakesMax+10)
		for i := range stalled {
			stalled[i] = dial(t, addr)
		}
		synctest.Wait() // each handshake begins in its own goroutine, and the next one must be the newest
		done := pinging(t, tls.Client(dial(t, addr), &tls.Config{InsecureSkipVerify: true}))
		c := echo(t, l)
		<-done
		require.LessOrEqual(t, g.Stats().Handshakes, handshakesMax)
		for _, s := range stalled {
			hungUp(t, s)
		}
		require.NoError(t, c.Close())
		poll(t, func() bool { return g.Stats().Connections == 0 })
		require.Equal(t, uint64(len(stalled)), g.Stats().Failed)
	})
}

// Close ends the handshakes that are under way, and waits for them: goleak would find them.
func TestCloseWithHandshakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := New(Bounds{}, nil)
		l := memnet.Listen(t)
		s := NewServer(Config{HTTP: http.NotFoundHandler(), Logger: slog.New(slog.DiscardHandler)})
		served := make(chan error)
		go func() { served <- s.Serve(g.Listen(l, Secure, &tls.Config{})) }()
		c := dial(t, l.Addr().String())
		poll(t, func() bool { return g.Stats().Handshakes == 1 })
		s.Close()
		require.NoError(t, <-served)
		hungUp(t, c)
		require.Zero(t, g.Stats().Connections)
	})
}

// poll waits for something that nothing signals.
func poll(t testing.TB, done func() bool) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	over := time.After(testTimeout)
	for !done() {
		select {
		case <-tick.C:
		case <-over:
			t.Fatal("it does not happen")
		}
	}
}

func TestRevokedCertificateLosesItsConnection(t *testing.T) {
	for _, relayed := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			r := newRig(t, Secure, Bounds{})
			r.OpenGRPC()
			stream := openStream(t.Context(), t, grpcClient(t, r.dial, relayed))
			time.Sleep(3 * reverifyInterval)
			roundTrip(t, stream)

			r.revoked.Store(true)
			time.Sleep(reverifyInterval + time.Second)
			require.Zero(t, r.gate.Stats().Connections)
			require.Error(t, stream.RecvMsg(new(message)))
		})
	}
}

func TestEtcdsClientBehindAProxyIsLogged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t, Plain, Bounds{})
		r.OpenGRPC()
		direct, proxied := grpcClient(t, r.dial, false), grpcClient(t, r.dial, true)
		asEtcd := metadata.AppendToOutgoingContext(t.Context(), "client-api-version", "3.7")
		require.NoError(t, call(asEtcd, direct))
		require.NoError(t, call(t.Context(), proxied))
		synctest.Wait()
		require.Empty(t, r.log.String())

		require.NoError(t, call(asEtcd, proxied))
		require.NoError(t, call(asEtcd, proxied))
		synctest.Wait()
		require.Equal(t, 1, strings.Count(r.log.String(), "use a TCP proxy"))
	})
}
