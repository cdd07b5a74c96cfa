package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// putOver puts over a connection of its own.
func putOver(ctx context.Context, t *testing.T, host string, conf *tls.Config) error {
	t.Helper()
	conn := server.Connect(t, host, grpc.WithTransportCredentials(credentials.NewTLS(conf)))
	defer conn.Close()
	_, err := pb.NewKVClient(conn).Put(ctx, put("over", "tls"))
	return err
}

// dialTLS is tls.Dial for an address that may be in memory.
func dialTLS(t *testing.T, host string, conf *tls.Config) (*tls.Conn, error) {
	t.Helper()
	plain, err := memnet.Dial(t.Context(), host)
	require.NoError(t, err)
	t.Cleanup(func() { _ = plain.Close() })
	conf = conf.Clone()
	conf.ServerName = "127.0.0.1"
	conn := tls.Client(plain, conf)
	return conn, conn.HandshakeContext(testContext(t))
}

// Clients without a certificate, with one of another CA, or with a revoked one are refused, by gRPC and by HTTP/1.
func TestClientsMustShowACertificate(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		a, stranger := certtest.New(t), certtest.New(t)
		alice, bob, mallory := a.Issue("alice"), a.Issue("bob"), stranger.Issue("alice")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS = mutual(a, a.Issue("server"))
			c.ClientTLS.CRLFile = a.Revoke("crl.pem", false, bob)
		}))
		ctx := testContext(t)
		host := hostOf(c.Endpoints()[0])
		require.NoError(t, putOver(ctx, t, host, knows(a, alice)))
		require.Error(t, putOver(ctx, t, host, &tls.Config{RootCAs: a.Pool()}))
		for _, who := range []certtest.Pair{bob, mallory} {
			conf := knows(a, who)
			conf.Certificates, conf.GetClientCertificate = nil, func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &who.Certificate, nil }
			require.Error(t, putOver(ctx, t, host, conf))
		}
		c.UseTLS(knows(a, alice))
		_, err := c.Client().Put(ctx, "from", []byte("our client"))
		require.NoError(t, err)
		require.NotEmpty(t, c.Client().Endpoints()[0])
		// The member's own client needs no certificate.
		_, err = c.Member(0).Client().Get(ctx, "from")
		require.NoError(t, err)
		// A plain client gets nothing, a list that grows counts from then on.
		plain, err := memnet.Dial(ctx, host)
		require.NoError(t, err)
		defer plain.Close()
		_, err = io.WriteString(plain, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
		require.NoError(t, err)
		got, _ := io.ReadAll(plain)
		require.NotContains(t, string(got), "HTTP/2")
		a.Revoke("crl.pem", false, alice)
		require.Error(t, putOver(ctx, t, host, knows(a, alice)))
	})
}

// A cluster over TLS of both kinds works, restarts, and takes new certificates while it runs.
func TestThreeMembersOverTLS(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		a := certtest.New(t)
		own, mine := a.Issue("member"), a.Issue("client")
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS, c.PeerTLS = mutual(a, own), mutual(a, own)
			c.PeerTLS.AllowedCN = []string{"member"}
		}))
		c.UseTLS(knows(a, mine))
		ctx := testContext(t)
		_, err := c.Client().Put(ctx, "k", []byte("1"))
		require.NoError(t, err)
		for _, m := range c.Endpoints() {
			require.True(t, strings.HasPrefix(m, "https://"))
		}
		a.Issue("member") // in the same files
		for i := range 3 {
			c.Stop(i)
			_, err := c.Client().Put(ctx, "k", []byte("2"))
			require.NoError(t, err)
			c.Restart(i)
			conn, err := dialTLS(t, hostOf(c.Endpoints()[i]), knows(a, mine))
			require.NoError(t, err)
			require.NotEqual(t, own.Certificate.Leaf.SerialNumber, conn.ConnectionState().PeerCertificates[0].SerialNumber)
			require.NoError(t, conn.Close())
		}
		c.Kill(c.Leader())
		_, err = c.Client().Get(ctx, "k") // may be repeated; a put whose member dies may not
		require.NoError(t, err)
		_, err = c.Client().Put(ctx, "k", []byte("3"))
		require.NoError(t, err)
		members, err := c.Client().Members(ctx)
		require.NoError(t, err)
		for _, m := range members {
			u, err := url.Parse(m.ClientURLs[0])
			require.NoError(t, err)
			require.Equal(t, "https", u.Scheme)
		}
	})
}

// Certificates that nobody gave: members and clients are encrypted.
func TestAutoTLS(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS.Auto, c.PeerTLS.Auto = true, true
		}))
		c.UseTLS(&tls.Config{InsecureSkipVerify: true})
		_, err := c.Client().Put(testContext(t), "k", []byte("v"))
		require.NoError(t, err)
	})
}

// One that is added is secured as the others are.
func TestAutoTLSOfAnAddedMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.ClientTLS.Auto, c.PeerTLS.Auto = true, true
		}))
		c.UseTLS(&tls.Config{InsecureSkipVerify: true})
		i := c.Add(false)
		require.Regexp(t, "^https://", c.Config(i).ListenClientURLs[0])
		require.Regexp(t, "^https://", c.Config(i).ListenPeerURLs[0])
	})
}

// Without the right certificate nobody is a member.
func TestStrangersAreNoMembers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		a := certtest.New(t)
		var log logtest.Recorder
		own, other, elsewhere := a.Issue("member"), a.Issue("client"), a.Issue("member2", "10.1.2.3")
		stranger := certtest.New(t).Issue("member")
		c := servertest.One(t, logTo(&log), servertest.WithConfig(func(c *server.Config) {
			c.PeerTLS = mutual(a, own)
			c.PeerTLS.AllowedCN = []string{"member", "member2"}
		}))
		members, err := c.Client().Members(testContext(t))
		require.NoError(t, err)
		host := hostOf(members[0].PeerURLs[0])
		for _, who := range []struct {
			pair certtest.Pair
			log  string
		}{
			{certtest.Pair{}, "didn't provide a certificate"},
			{other, `the common name \"client\" is not allowed`},
			{stranger, "unknown authority"},
			{elsewhere, "the certificate is valid for 10.1.2.3, but the peer connects from 127.0.0.1"},
		} {
			conf := &tls.Config{RootCAs: a.Pool(), GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				return &who.pair.Certificate, nil
			}}
			conn, err := dialTLS(t, host, conf)
			if err == nil { // with TLS 1.3 the other side's verdict comes later
				_, _ = io.WriteString(conn, "latchkey-peer/2\n")
				_, err = io.ReadAll(conn)
				_ = conn.Close()
			}
			if who.log != "the certificate is valid for 10.1.2.3, but the peer connects from 127.0.0.1" {
				require.Error(t, err)
			}
			require.NoError(t, log.Await(testContext(t), who.log))
		}
	})
}

// A user is who the certificate says, once users are required.
func TestTheCertificateNamesTheUser(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		a := certtest.New(t)
		alice, nobody := a.Issue("alice"), a.Issue("nobody")
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.ClientTLS = mutual(a, a.Issue("server")) }))
		ctx := testContext(t)
		connect := func(p certtest.Pair) *grpc.ClientConn {
			return server.Connect(t, hostOf(c.Endpoints()[0]), grpc.WithTransportCredentials(credentials.NewTLS(knows(a, p))))
		}
		users := pb.NewAuthClient(connect(nobody))
		for _, name := range []string{"root", "alice"} {
			_, err := users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}})
			require.NoError(t, err)
			_, err = users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})
			require.NoError(t, err)
			_, err = users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
			require.NoError(t, err)
		}
		_, err := users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{
			Name: "alice", Perm: &authpb.Permission{PermType: authpb.READWRITE, Key: []byte("hers")},
		})
		require.NoError(t, err)
		_, err = users.AuthEnable(ctx, &pb.AuthEnableRequest{})
		require.NoError(t, err)
		_, err = pb.NewKVClient(connect(alice)).Put(ctx, put("hers", "v"))
		require.NoError(t, err)
		_, err = pb.NewKVClient(connect(alice)).Put(ctx, put("another's", "v"))
		require.ErrorContains(t, err, "permission denied")
		_, err = pb.NewKVClient(connect(nobody)).Put(ctx, put("hers", "v"))
		require.Error(t, err)
	})
}

// One address may be listed with both schemes, as etcd's own tests do: the client's first byte decides.
func TestBothOnOneAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := certtest.New(t)
		p := a.Issue("server")
		sockets := server.NewSockets(t)
		host := sockets.Client.Addr().String()
		startAll(t, server.Config{
			DataDir: t.TempDir(), ListenClientURLs: []string{"http://" + host, "https://" + host}, Sockets: sockets,
			ClientTLS: server.TLS{CertFile: p.Cert, KeyFile: p.Key},
		})
		ctx := testContext(t)
		_, err := dial(t, host).Put(ctx, put("k", "v"))
		require.NoError(t, err)
		require.NoError(t, putOver(ctx, t, host, &tls.Config{RootCAs: a.Pool()}))
	})
}

// A certificate of the data directory is the same after a restart, and good for who is given it.
func TestAutoTLSIsKept(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var dir string
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.ClientTLS.Auto, dir = true, c.DataDir }))
		roots := x509.NewCertPool()
		look := func() []byte {
			conn, err := dialTLS(t, hostOf(c.Endpoints()[0]), &tls.Config{InsecureSkipVerify: true})
			require.NoError(t, err)
			defer conn.Close()
			cert := conn.ConnectionState().PeerCertificates[0]
			roots.AddCert(cert)
			return cert.Raw
		}
		first := look()
		require.NoError(t, putOver(testContext(t), t, hostOf(c.Endpoints()[0]), &tls.Config{RootCAs: roots}))
		require.FileExists(t, filepath.Join(dir, "fixtures", "client", "cert.pem"))
		c.Stop(0)
		c.Restart(0)
		require.Equal(t, first, look())
	})
}

// Contradictory settings are refused before anything is written, in one line.
func TestSecuritySettingsThatContradict(t *testing.T) {
	t.Parallel()
	a := certtest.New(t)
	p := a.Issue("server")
	for want, c := range map[string]server.Config{
		"listen-client-urls: https://127.0.0.1:1 needs a certificate: set cert-file and key-file, or auto-tls":              {ListenClientURLs: []string{"https://127.0.0.1:1"}},
		"listen-peer-urls: https://127.0.0.1:1 needs a certificate: set peer-cert-file and peer-key-file, or peer-auto-tls": {ListenPeerURLs: []string{"https://127.0.0.1:1"}},
		"cert-file is set without key-file":                  {ListenClientURLs: []string{"https://127.0.0.1:1"}, ClientTLS: server.TLS{CertFile: p.Cert}},
		"peer-key-file: none.pem: no such file or directory": {ListenPeerURLs: []string{"https://127.0.0.1:1"}, PeerTLS: server.TLS{CertFile: p.Cert, KeyFile: "none.pem"}},
		"cipher-suites: unexpected TLS cipher suite \"X\"":   {ListenClientURLs: []string{"https://127.0.0.1:1"}, ClientTLS: server.TLS{CertFile: p.Cert, KeyFile: p.Key, CipherSuites: []string{"X"}}},
		"self-signed-cert-validity must not be negative":     {ClientTLS: server.TLS{Auto: true, SelfSignedYears: -1}},
		"max-concurrent-streams must not be negative":        {Limits: server.Limits{StreamsPerConnection: -1}},
		"only http:// and https:// URLs are supported":       {ListenPeerURLs: []string{"ftp://127.0.0.1:1"}},
	} {
		c.DataDir = filepath.Join(t.TempDir(), "data")
		_, err := server.Start(t.Context(), c)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "\n")
		require.NoDirExists(t, c.DataDir)
	}
}

func TestOneCAForUsersAndMembersIsLogged(t *testing.T) {
	t.Parallel()
	const warning = "have the same CA"
	members, other := certtest.New(t), certtest.New(t)
	peer := mutual(members, members.Issue("member"))
	limited := peer
	limited.AllowedCN = []string{"member"}
	for name, tc := range map[string]struct {
		clients, peers server.TLS
		warnings       int
	}{
		"one CA":        {peer, peer, 1},
		"two CAs":       {mutual(other, other.Issue("server")), peer, 0},
		"allowed names": {peer, limited, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				var log logtest.Recorder
				cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
					c.ClientTLS = tc.clients
					c.PeerTLS = tc.peers
					c.Logger = log.Logger(slog.LevelInfo)
				}))
				require.NotContains(t, log.String(), warning, "without users, every client has full access anyway")

				ctx, root := testContext(t), cluster.Member(0).Client()
				require.NoError(t, root.AddUserWithoutPassword(ctx, "root"))
				require.NoError(t, root.GrantRole(ctx, "root", "root"))
				require.NoError(t, root.EnableAuth(ctx))
				cluster.Stop(0)
				cluster.Restart(0)
				require.Equal(t, tc.warnings, strings.Count(log.String(), warning))
			})
		})
	}
}

func TestPeerTLSIsSwitchedOnOneMemberAtATime(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ca := certtest.New(t)
		c := servertest.Three(t)
		l := startLoad(t, c.Endpoints(), "tls")
		for i := range 3 {
			c.Stop(i)
			c.Config(i).PeerTLS = mutual(ca, ca.Issue("member"))
			c.Restart(i)
		}
		for i := range 3 {
			id, urls := c.Member(i).ID(), []string{"https://" + hostOf(c.Config(i).ListenPeerURLs[0])}
			c.Stop(i)
			l.more(5) // there is a leader
			_, err := c.Client().UpdateMember(testContext(t), id, urls)
			require.NoError(t, err)
			c.Config(i).ListenPeerURLs = urls
			c.Restart(i)
		}
		l.more(5)
		l.finish(c.Endpoints()[0])
		require.Equal(t, 3, strings.Count(c.Member(2).Cluster(), "=https://"))
	})
}
