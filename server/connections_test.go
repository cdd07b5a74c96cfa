package server_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// connectionRig is a member that accepts 10 connections, with and without TLS, and has the users root, a, b and c.
type connectionRig struct {
	*testing.T
	log       logBuffer
	authority *certtest.Authority
	host      string
	tokens    map[string]string
}

func newConnectionRig(t *testing.T) *connectionRig {
	r := &connectionRig{T: t, authority: certtest.New(t), tokens: make(map[string]string)}
	fixture.Start(t, r.log.option(), cheap, func(c *server.Config) {
		c.Limits.Connections = 10
		c.ClientTLS = mutual(r.authority, r.authority.Issue("member", "127.0.0.1"))
		r.host = c.Sockets.Client.Addr().String()
		c.ListenClientURLs = []string{"http://" + r.host, "https://" + r.host}
	})
	conn := r.connect()
	users, names := pb.NewAuthClient(conn), []string{"root", "a", "b", "c"}
	for _, name := range names {
		_, err := users.UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Password: "p"})
		require.NoError(t, err)
	}
	_, err := users.UserGrantRole(t.Context(), &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	require.NoError(t, err)
	_, err = users.AuthEnable(t.Context(), &pb.AuthEnableRequest{})
	require.NoError(t, err)
	for _, name := range names {
		r.logIn(conn, name)
	}
	require.NoError(t, conn.Close())
	synctest.Wait()
	return r
}

func (r *connectionRig) logIn(conn *grpc.ClientConn, user string) {
	response, err := pb.NewAuthClient(conn).Authenticate(r.Context(), &pb.AuthenticateRequest{Name: user, Password: "p"})
	require.NoError(r, err)
	r.tokens[user] = response.Token
}

func (r *connectionRig) as(user string) context.Context {
	return metadata.AppendToOutgoingContext(r.Context(), "token", r.tokens[user])
}

func (r *connectionRig) connect() *grpc.ClientConn { return server.Connect(r.T, r.host) }

func (r *connectionRig) connectWithCertificate(user string) *grpc.ClientConn {
	conf := knows(r.authority, r.authority.Issue(user))
	return server.Connect(r.T, r.host, grpc.WithTransportCredentials(credentials.NewTLS(conf)))
}

func (r *connectionRig) client(user string) *client.Client {
	return fixture.NewClient(r.T, []string{r.host}, client.Config{Username: user, Password: "p", RequestTimeout: 2 * time.Second})
}

// post sends a request on a new connection, which stays open. A gRPC call arrives as one of an HTTP/2 proxy does.
func (r *connectionRig) post(user, path, body string) error {
	request, err := http.NewRequestWithContext(r.Context(), http.MethodPost, "http://"+r.host+path, strings.NewReader(body))
	require.NoError(r, err)
	request.Header.Set("Authorization", r.tokens[user])
	transport := &http.Transport{DialContext: memnet.DialContext}
	r.Cleanup(transport.CloseIdleConnections)
	if !strings.HasPrefix(path, "/v3/") {
		request.Header.Set("Content-Type", "application/grpc")
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	response, err := transport.RoundTrip(request)
	require.NoError(r, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if message := response.Header.Get("Grpc-Message"); message != "" || response.StatusCode != http.StatusOK {
		return errors.New(message + strings.ReplaceAll(string(text), `\"`, `"`))
	}
	return err
}

// emptyTxn makes a call that needs no permission.
func emptyTxn(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{})
	return err
}

// waysToConnect each make a call as a user on a new connection, and leave that open.
var waysToConnect = map[string]func(r *connectionRig, user string) error{
	"token": func(r *connectionRig, user string) error { return emptyTxn(r.as(user), r.connect()) },
	"certificate": func(r *connectionRig, user string) error {
		return emptyTxn(r.Context(), r.connectWithCertificate(user))
	},
	"password with another user's certificate": func(r *connectionRig, user string) error {
		conn := r.connectWithCertificate("a")
		r.logIn(conn, user)
		return emptyTxn(r.as(user), conn)
	},
	"pipe": func(r *connectionRig, user string) error {
		return openPipe(r.T, r.host).ask(r.as(user), &pb.TxnRequest{})
	},
	"JSON": func(r *connectionRig, user string) error { return r.post(user, "/v3/kv/txn", "{}") },
	"JSON stream": func(r *connectionRig, user string) error {
		return r.post(user, "/v3/lease/keepalive", `{"ID":1}`)
	},
	"HTTP2 proxy": func(r *connectionRig, user string) error {
		return r.post(user, pb.KV_Txn_FullMethodName, "\x00\x00\x00\x00\x00")
	},
	"client": func(r *connectionRig, user string) error {
		_, err := r.client(user).Grant(r.Context(), time.Minute)
		require.NotErrorIs(r, err, client.ErrUncertain)
		return err
	},
}

func TestConnectionsAreSharedAmongUsers(t *testing.T) {
	t.Parallel()
	for name, connect := range waysToConnect {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newConnectionRig(t)
				for range 8 {
					require.NoError(t, connect(r, "a"))
				}
				for range 3 { // the refused ones fill the member
					require.ErrorContains(t, connect(r, "a"), `user "a" holds 8:`)
				}
				r.log.await(t, "user=a kind=connections")
				require.NoError(t, connect(r, "b"))
				require.NoError(t, connect(r, "b"))
				err := connect(r, "c")
				require.ErrorContains(t, err, "too many connections: the member accepts 10 (--max-connections)")
				require.ErrorContains(t, err, `user "a" holds 8, user "b" holds 2:`)
				require.NoError(t, connect(r, "root"))
			})
		})
	}
}

func TestLoginAloneChargesItsConnection(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		for range 6 {
			r.logIn(r.connect(), "a")
			require.NoError(t, r.post("", "/v3/auth/authenticate", `{"name":"a","password":"p"}`))
		}
		watch, err := pb.NewWatchClient(r.connect()).Watch(r.as("a"))
		require.NoError(t, err)
		_, err = watch.Recv()
		require.ErrorContains(t, err, `user "a" holds 8:`)
		require.Equal(t, codes.Unavailable, status.Code(err), "etcd's client tries again")
	})
}

// etcd's client reopens a refused watch stream at once, and logs in each time.
func TestWatchBeyondTheShareIsRefusedSlowly(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, cheap, func(c *server.Config) { c.Limits.Connections = 10 })
		s := secure(t, c)
		var conn *grpc.ClientConn
		for range 12 {
			conn = server.Connect(t, c.Endpoints()[0])
			_ = emptyTxn(s.user, conn)
		}
		untilRefusal := func(meanwhile func()) time.Duration {
			began := time.Now()
			watch, err := pb.NewWatchClient(conn).Watch(s.user)
			require.NoError(t, err)
			synctest.Wait()
			meanwhile()
			_, err = watch.Recv()
			require.ErrorContains(t, err, "too many connections")
			return time.Since(began)
		}
		require.Equal(t, 3*time.Second, untilRefusal(func() {}))
		require.Less(t, untilRefusal(func() { c.Stop(0) }), time.Second)
	})
}

func TestConnectionWithSeveralUsersIsChargedOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		for range 8 {
			r.logIn(r.connect(), "a")
		}
		shared := r.connect()
		require.Equal(t, codes.ResourceExhausted, status.Code(emptyTxn(r.as("a"), shared)))
		for _, user := range []string{"b", "c", "a", "root"} {
			require.NoError(t, emptyTxn(r.as(user), shared))
		}
		require.ErrorContains(t, emptyTxn(r.as("a"), r.connect()), `user "a" holds 8, user "b" holds 1:`)
	})
}

// The clients that are refused, or never log in, reconnect whenever the member closes their connections.
func TestReconnectingClientsKeepNobodyOut(t *testing.T) {
	t.Parallel()
	for _, leaker := range []string{"a", "root", "unknown"} {
		t.Run(leaker, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newConnectionRig(t)
				for range 15 {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
					_, _ = r.client(leaker).Grant(ctx, time.Minute)
					cancel()
				}
				for _, user := range []string{"b", "c", "root"} {
					conn := r.connect()
					r.logIn(conn, user)
					require.NoError(t, emptyTxn(r.as(user), conn), user)
					if user != leaker {
						time.Sleep(11 * time.Second)
						require.Equal(t, connectivity.Ready, conn.GetState(), "the connection lasts")
					}
				}
			})
		})
	}
}

func TestRefusedClientIsServedOnceItsUserHasRoom(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newConnectionRig(t)
		var last *grpc.ClientConn
		for range 8 {
			last = r.connect()
			r.logIn(last, "a")
		}
		refused := r.client("a")
		_, err := refused.Grant(t.Context(), time.Minute)
		require.ErrorContains(t, err, "too many connections")
		require.NoError(t, last.Close())
		_, err = refused.Grant(testContext(t), time.Minute)
		require.NoError(t, err)
	})
}

func TestRefusedClientUsesAnotherMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, cheap, func(c *server.Config) { c.Limits.Connections = 10 })
		s, full := secure(t, c), c.Endpoints()[c.Leader()]
		var err error
		for range 12 {
			err = emptyTxn(s.user, server.Connect(t, full))
		}
		require.ErrorContains(t, err, "too many connections")

		cl := fixture.NewClient(t, append([]string{full}, c.Endpoints()...), client.Config{Username: "u", Password: userPassword})
		for range 20 {
			_, err = cl.Put(s.ctx, "a", nil)
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
	})
}
