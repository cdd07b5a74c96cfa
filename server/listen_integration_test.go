//go:build integration

package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/server"
)

func TestStartWaitsForAPortThatIsBeingClosed(t *testing.T) {
	t.Parallel()
	addr := ports.Addr(t)
	earlier, err := net.Listen("tcp", addr)
	require.NoError(t, err)
	closing := time.AfterFunc(50*time.Millisecond, func() { _ = earlier.Close() })
	defer closing.Stop()
	m, err := server.Start(t.Context(), server.Config{
		DataDir: t.TempDir(), ListenClientURLs: []string{"http://" + addr}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
	})
	require.NoError(t, err)
	m.Kill()
}

// Each member listens on two sockets, with and without TLS, and is reached at one of them.
func TestPeersOnUnixSockets(t *testing.T) {
	t.Chdir(t.TempDir())
	urls := []string{"unix://m0:1", "unixs://m1:2"}
	var members []*server.Server
	for i, u := range urls {
		name := fmt.Sprint("m", i)
		m, err := server.Start(t.Context(), server.Config{
			Name: name, ListenClientURLs: []string{"http://127.0.0.1:0"}, PeerTLS: server.TLS{Auto: true},
			ListenPeerURLs: []string{"unix://" + name + ":1", "unixs://" + name + ":2"}, AdvertisePeerURLs: []string{u},
			InitialCluster: "m0=" + urls[0] + ",m1=" + urls[1],
		})
		require.NoError(t, err)
		t.Cleanup(m.Kill)
		members = append(members, m)
	}
	require.Less(t, putOn(t, members[0], "a"), putOn(t, members[1], "b"))
}

// Every listener asks for the same: gRPC and the gateway on one, HTTP alone, metrics alone, a socket in the file system.
func TestEveryListenerChecks(t *testing.T) {
	a, stranger := certtest.New(t), certtest.New(t)
	own, alice, revoked, mallory := a.Issue("server"), a.Issue("alice"), a.Issue("revoked"), stranger.Issue("alice")
	conf := mutual(a, own)
	conf.CRLFile = a.Revoke("crl", true, revoked)
	clients, httpOnly, metrics, file := ports.Addr(t), ports.Addr(t), ports.Addr(t), filepath.Join(t.TempDir(), "s")
	for _, apart := range []bool{false, true} {
		cfg := server.Config{
			DataDir: t.TempDir(), ListenClientURLs: []string{"https://" + clients, "unixs://" + file}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
			ClientTLS: conf, Web: server.Web{ListenMetricsURLs: []string{"https://" + metrics}},
		}
		addresses := map[string]string{clients: "tcp", file: "unix", metrics: "tcp"}
		if apart {
			cfg.Web.ListenClientHTTPURLs = []string{"https://" + httpOnly}
			addresses = map[string]string{httpOnly: "tcp", metrics: "tcp"}
		}
		s := startAll(t, cfg)[0]
		for address, network := range addresses {
			ask := func(conf *tls.Config) (string, error) {
				c := &http.Client{Transport: &http.Transport{
					TLSClientConfig: conf, DisableKeepAlives: true,
					DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
						return (&net.Dialer{}).DialContext(ctx, network, address)
					},
				}}
				r, err := c.Get("https://localhost/metrics")
				if err != nil {
					return "", err
				}
				defer r.Body.Close()
				body, err := io.ReadAll(r.Body)
				return string(body), err
			}
			text, err := ask(knows(a, alice))
			require.NoError(t, err)
			require.Contains(t, text, `latchkey_certificate_end_seconds{for="clients"} `, "%s %s", network, address)
			_, err = ask(&tls.Config{RootCAs: a.Pool()})
			require.Error(t, err)
			for _, who := range []certtest.Pair{revoked, mallory} {
				_, err = ask(&tls.Config{RootCAs: a.Pool(), GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
					return &who.Certificate, nil
				}})
				require.Error(t, err)
			}
		}
		c, err := client.New(client.Config{Endpoints: []string{"unixs://" + file}, TLS: knows(a, alice)})
		require.NoError(t, err)
		_, err = c.Put(testContext(t), "k", []byte("v"))
		require.NoError(t, err)
		require.NoError(t, c.Close())
		s.Kill()
	}
}

// slowListener behaves like a TCP listener whose Close is descheduled: Accept fails first, further calls of Close
// return at once, and the port is free last.
type slowListener struct {
	net.Listener
	closing atomic.Bool
	stopped chan struct{} // closed when Accept fails
	proceed chan struct{} // lets the first Close return
}

func (l *slowListener) Close() error {
	if l.closing.Swap(true) {
		return net.ErrClosed
	}
	err := l.Listener.Close()
	close(l.stopped)
	<-l.proceed
	return err
}

func TestPortsAreFreeWhenTheMemberHasEnded(t *testing.T) {
	t.Parallel()
	for kind, sockets := range map[string]func(net.Listener) server.Sockets{
		"client": func(l net.Listener) server.Sockets { return server.Sockets{Client: l} },
		"peer":   func(l net.Listener) server.Sockets { return server.Sockets{Peer: l} },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			slow := &slowListener{Listener: l, stopped: make(chan struct{}), proceed: make(chan struct{})}
			m, err := server.Start(t.Context(), server.Config{
				DataDir: t.TempDir(), Sockets: sockets(slow),
				ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
			})
			require.NoError(t, err)
			<-m.Ready()
			var killing sync.WaitGroup
			killing.Go(m.Kill)
			<-slow.stopped
			select {
			case <-m.Done():
				t.Error("the member ended while its port was in use")
			case <-time.After(200 * time.Millisecond):
			}
			close(slow.proceed)
			killing.Wait()
		})
	}
}
