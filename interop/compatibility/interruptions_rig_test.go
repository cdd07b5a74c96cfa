package compatibility_test

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const (
	observedName = "app/leader"
	watchedKey   = observedName + "/1"
	rigTokenTTL  = 8 * time.Second
	jsonAttempts = 5
)

// neverDone is a channel that clientv3 never closes, and on which each watch stream waits. It is from outside the bubble, so
// that wait would stop the clock. A nil channel means the same.
//
//go:linkname neverDone go.etcd.io/etcd/client/v3.valCtxCh
var neverDone chan struct{}

// clearNeverDone must run before any test has a client, which would read the variable.
func clearNeverDone() {
	if neverDone == nil {
		panic("clientv3 no longer has valCtxCh")
	}
	neverDone = nil
}

// streamRig is a member in a bubble, with the users root and app. The programs of app can be paused.
type streamRig struct {
	*testing.T
	cluster *servertest.Cluster
	root    *client.Client
	web     *http.Client
	written []int64 // the revisions of watchedKey

	authority   *certtest.Authority // nil without TLS
	certificate atomic.Pointer[certtest.Pair]
	tls         *tls.Config

	resumed      atomic.Pointer[chan struct{}] // closed at the end of the pause; nil before it
	watchStreams atomic.Int64                  // that app has opened with clientv3
}

func newStreamRig(t *testing.T, row interruption) *streamRig {
	r := &streamRig{T: t}
	r.cluster = servertest.One(t, func(c *server.Config) {
		c.Auth.BcryptCost = 4
		c.Auth.TokenTTL = rigTokenTTL
		if row.configure != nil {
			row.configure(r, c)
		}
	})
	r.root = r.ownClient("root", memnet.Dial)
	r.web = &http.Client{Timeout: 5 * time.Minute, Transport: &http.Transport{
		DialContext:     func(ctx context.Context, _, address string) (net.Conn, error) { return r.dialPausable(ctx, address) },
		TLSClientConfig: r.tls, DisableKeepAlives: true,
	}}
	r.must(r.root.AddRole(t.Context(), "app"))
	r.grantPermission()
	r.addUser("root")
	r.addUser("app")
	if !row.withoutAuth {
		r.must(r.root.EnableAuth(t.Context()))
	}
	return r
}

func (r *streamRig) requireCertificates(c *server.Config) {
	r.authority = certtest.New(r.T)
	own := r.authority.Issue("server")
	c.ClientTLS = server.TLS{CertFile: own.Cert, KeyFile: own.Key, TrustedCAFile: r.authority.File(), CRLFile: r.authority.Revoke("crl", true)}
	r.certificate.Store(new(r.authority.Issue(""))) // the JSON gateway refuses a common name
	r.tls = &tls.Config{
		RootCAs: r.authority.Pool(), ServerName: "localhost",
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &r.certificate.Load().Certificate, nil
		},
	}
}

func (r *streamRig) must(err error) {
	r.Helper()
	require.NoError(r, err)
}

// addUser adds a user with the role of the same name.
func (r *streamRig) addUser(name string) {
	r.must(r.root.AddUser(r.Context(), name, "p"))
	r.must(r.root.GrantRole(r.Context(), name, name))
}

func (r *streamRig) grantPermission() {
	_, err := r.etcdClient("root").RoleGrantPermission(r.Context(), "app", "app/", "app0", clientv3.PermissionType(clientv3.PermReadWrite))
	r.must(err)
}

func (r *streamRig) revokeRole() {
	r.must(r.root.RevokeRole(r.Context(), "app", "app"))
	synctest.Wait()
}

func (r *streamRig) setPassword() { r.must(r.root.ChangePassword(r.Context(), "app", "p")) }
func (r *streamRig) changeOther() { r.must(r.root.AddUser(r.Context(), "other", "p")) }

func (r *streamRig) put(key, value string) {
	result, err := r.cluster.Member(0).Client().Put(r.Context(), key, []byte(value))
	r.must(err)
	if key == watchedKey {
		r.written = append(r.written, int64(result.Revision))
	}
}

// elapse advances the bubble's clock, and waits until nothing runs.
func (*streamRig) elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// pause keeps the programs of app from receiving anything.
func (r *streamRig) pause() (resume func()) {
	resumed := make(chan struct{})
	r.resumed.Store(&resumed)
	return func() { close(resumed) }
}

type pausableConn struct {
	net.Conn
	rig *streamRig
}

func (c pausableConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if resumed := c.rig.resumed.Load(); resumed != nil {
		select {
		case <-*resumed:
		case <-c.rig.Context().Done():
		}
	}
	return n, err
}

func (r *streamRig) dialPausable(ctx context.Context, address string) (net.Conn, error) {
	conn, err := memnet.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return pausableConn{conn, r}, nil
}

func (r *streamRig) ownClient(user string, dial func(context.Context, string) (net.Conn, error)) *client.Client {
	c, err := client.New(client.Config{
		Endpoints: r.cluster.Endpoints(), Dialer: dial, TLS: r.tls, Username: user, Password: "p", Logger: r.cluster.Config(0).Logger,
	})
	r.must(err)
	r.Cleanup(func() { _ = c.Close() })
	return c
}

func (r *streamRig) etcdClient(user string) *clientv3.Client {
	login := clientv3.Config{Username: user, Password: "p"}
	if user == "root" {
		return r.connect(login)
	}
	return r.connect(login, grpc.WithContextDialer(r.dialPausable), grpc.WithChainStreamInterceptor(r.countWatchStream))
}

func (r *streamRig) countWatchStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method == pb.Watch_Watch_FullMethodName {
		r.watchStreams.Add(1)
	}
	return open(ctx, desc, cc, method, opts...)
}

func (r *streamRig) connect(conf clientv3.Config, opts ...grpc.DialOption) *clientv3.Client {
	conf.Endpoints = r.cluster.Endpoints()
	conf.TLS = r.tls
	conf.Logger = zap.NewNop()
	conf.DialOptions = append([]grpc.DialOption{grpc.WithContextDialer(memnet.Dial)}, opts...)
	c, err := clientv3.New(conf)
	r.must(err)
	r.Cleanup(func() { _ = c.Close() })
	return c
}

// follower is what a program has seen of watchedKey. Read it after synctest.Wait.
type follower struct {
	revisions []int64
	requests  int   // over JSON
	err       error // why it gave up
}

func (r *streamRig) followEtcd(c *clientv3.Client) *follower { return r.followEtcdFrom(c, 1) }

func (r *streamRig) followEtcdFrom(c *clientv3.Client, revision int64) *follower {
	f := new(follower)
	go func() {
		for response := range c.Watch(r.Context(), watchedKey, clientv3.WithRev(revision)) {
			f.err = response.Err()
			for _, event := range response.Events {
				f.revisions = append(f.revisions, event.Kv.ModRevision)
			}
		}
	}()
	return f
}

func (r *streamRig) followOwn() *follower {
	f := new(follower)
	watch := r.ownClient("app", r.dialPausable).Watch(r.Context(), watchedKey)
	go func() {
		for event, err := range watch {
			f.err = err
			if err == nil {
				f.revisions = append(f.revisions, int64(event.KV.ModRevision))
			}
		}
	}()
	synctest.Wait()
	return f
}

// followJSON watches as Patroni 3 does: it ignores "canceled", and when the response ends it reads and watches again at once.
func (r *streamRig) followJSON() *follower {
	f, next := new(follower), int64(1)
	go func() {
		f.err = r.repeatJSON(func(token string) error {
			if err := r.postJSON("/v3/kv/range", token, fmt.Sprintf(`{"key":%q}`, inBase64(watchedKey)), func(jsonResponse) {}); err != nil {
				return err
			}
			f.requests++
			return errors.Join(io.EOF, r.postJSON("/v3/watch", token, watchFrom(next), func(response jsonResponse) {
				for _, event := range response.Result.Events {
					f.revisions = append(f.revisions, event.KV.Revision)
					next = event.KV.Revision + 1
				}
			}))
		})
	}()
	return f
}

func (r *streamRig) observeJSON() *follower {
	f, body := new(follower), fmt.Sprintf(`{"name":%q}`, inBase64(observedName))
	go func() {
		f.err = r.repeatJSON(func(token string) error {
			return errors.Join(io.EOF, r.postJSON("/v3/election/observe", token, body, func(response jsonResponse) {
				f.revisions = append(f.revisions, response.Result.KV.Revision)
			}))
		})
	}()
	return f
}

// waitJSON renews the lease, and waits in the lock or election service.
func (r *streamRig) waitJSON(path, name string, lease clientv3.LeaseID) error {
	return r.repeatJSON(func(token string) error {
		if err := r.postJSON("/v3/lease/keepalive", token, fmt.Sprintf(`{"ID":"%d"}`, lease), func(jsonResponse) {}); err != nil {
			return err
		}
		return r.postJSON(path, token, fmt.Sprintf(`{"name":%q,"lease":"%d"}`, inBase64(name), lease), func(jsonResponse) {})
	})
}

// repeatJSON logs in and calls attempt, until that succeeds.
func (r *streamRig) repeatJSON(attempt func(token string) error) (err error) {
	for range jsonAttempts {
		var token string
		token, err = r.logInJSON()
		if err == nil {
			err = attempt(token)
		}
		if err == nil {
			break
		}
	}
	return err
}

func (r *streamRig) logInJSON() (token string, err error) {
	err = r.postJSON("/v3/auth/authenticate", "", `{"name":"app","password":"p"}`, func(response jsonResponse) { token = response.Token })
	if err != nil && strings.Contains(err.Error(), rpctypes.ErrAuthNotEnabled.Error()) {
		return "", nil
	}
	return token, err
}

type jsonKV struct {
	Revision int64 `json:"mod_revision,string"`
}

type jsonResponse struct {
	Error  json.RawMessage
	Token  string
	Result struct {
		KV     jsonKV
		Events []struct{ KV jsonKV }
	}
}

// postJSON hands each document of the response to handle, up to an error.
func (r *streamRig) postJSON(path, token, body string, handle func(jsonResponse)) error {
	request, err := http.NewRequestWithContext(r.Context(), http.MethodPost, r.cluster.Config(0).ListenClientURLs[0]+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := r.web.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for documents := json.NewDecoder(response.Body); ; {
		var document jsonResponse
		switch err := documents.Decode(&document); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case document.Error != nil:
			return errors.New(string(document.Error))
		}
		handle(document)
	}
}

func watchFrom(revision int64) string {
	return fmt.Sprintf(`{"create_request":{"key":%q,"start_revision":%d}}`, inBase64(watchedKey), revision)
}

func inBase64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
