package compatibility_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
)

// interruption is something that happens to the streams of the user app, while its programs are paused.
type interruption struct {
	name        string
	configure   func(*streamRig, *server.Config)
	withoutAuth bool // at the start
	happen      func(*streamRig)

	harmless  bool   // no stream ends
	failsWait bool   // a call of the lock service fails, and the program repeats it
	refusal   string // why the user is not served afterwards; "" if it is
}

var interruptions = []interruption{
	{name: "password set", happen: (*streamRig).setPassword},
	{name: "password set with a signed token", configure: signTokens, happen: (*streamRig).setPassword},
	{name: "user created again", happen: func(r *streamRig) {
		r.must(r.root.DeleteUser(r.Context(), "app"))
		r.addUser("app")
	}},
	{name: "authentication enabled", withoutAuth: true, happen: func(r *streamRig) { r.must(r.root.EnableAuth(r.Context())) }},
	{name: "authentication disabled and enabled", happen: func(r *streamRig) {
		r.must(r.root.DisableAuth(r.Context()))
		r.must(r.root.EnableAuth(r.Context()))
	}},
	{name: "role granted again", failsWait: true, happen: func(r *streamRig) {
		r.revokeRole()
		r.must(r.root.GrantRole(r.Context(), "app", "app"))
	}},
	{name: "permission granted again", failsWait: true, happen: func(r *streamRig) {
		_, err := r.etcdClient("root").RoleRevokePermission(r.Context(), "app", "app/", "app0")
		r.must(err)
		synctest.Wait()
		r.grantPermission()
	}},
	{name: "member stopped", failsWait: true, happen: func(r *streamRig) {
		r.cluster.Stop(0)
		r.cluster.Restart(0)
	}},
	{name: "certificate replaced", configure: (*streamRig).requireCertificates, failsWait: true, happen: func(r *streamRig) {
		old := r.certificate.Swap(new(r.authority.Issue("")))
		r.authority.Revoke("crl", true, *old)
		r.elapse(31 * time.Second)
	}},
	{name: "slow reader", configure: func(_ *streamRig, c *server.Config) { c.Limits.ResponseBytes = 64 << 20 }, failsWait: true, happen: fillEventMemory},

	{name: "authentication disabled", harmless: true, happen: func(r *streamRig) { r.must(r.root.DisableAuth(r.Context())) }},
	{name: "other user changed", harmless: true, happen: (*streamRig).changeOther},
	{name: "token expired", harmless: true, happen: expireToken},
	{name: "signed token expired", configure: signTokens, harmless: true, happen: expireToken},
	{name: "corruption alarm", harmless: true, happen: func(r *streamRig) {
		alarms := pb.NewMaintenanceClient(r.etcdClient("root").ActiveConnection())
		for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
			_, err := alarms.Alarm(r.Context(), &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: r.cluster.Member(0).ID()})
			r.must(err)
			synctest.Wait()
		}
	}},

	{name: "password changed", refusal: "authentication failed", happen: func(r *streamRig) { r.must(r.root.ChangePassword(r.Context(), "app", "new")) }},
	{name: "user deleted", refusal: "authentication failed", happen: func(r *streamRig) { r.must(r.root.DeleteUser(r.Context(), "app")) }},
	{name: "role revoked", refusal: "permission denied", happen: (*streamRig).revokeRole},
	{name: "role deleted", refusal: "permission denied", happen: func(r *streamRig) { r.must(r.root.DeleteRole(r.Context(), "app")) }},
}

func signTokens(r *streamRig, c *server.Config) {
	key := filepath.Join(r.TempDir(), "key")
	r.must(os.WriteFile(key, []byte("a key that all members share"), 0o600))
	c.Auth.Token = fmt.Sprintf("jwt,sign-method=HS256,ttl=%s,priv-key=%s", c.Auth.TokenTTL, key)
}

func expireToken(r *streamRig) {
	r.elapse(2 * rigTokenTTL)
	r.changeOther() // streams check their login at each change
}

// fillEventMemory leaves events unread on the watches of the paused programs, and then on enough others to exhaust the memory.
func fillEventMemory(r *streamRig) {
	large := strings.Repeat("v", 1<<20)
	for range 8 {
		r.put(watchedKey, large)
	}
	c := r.connect(clientv3.Config{Username: "app", Password: "p"}, grpc.WithStaticStreamWindowSize(64<<10))
	defer c.Close()
	for i := range 34 {
		key := fmt.Sprint("app/unread/", i)
		unread, err := pb.NewWatchClient(c.ActiveConnection()).Watch(r.Context())
		r.must(err)
		r.must(unread.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
		synctest.Wait()
		r.put(key, large)
	}
	r.elapse(5 * time.Second)
}

// The reasons under "Interrupted streams" in docs/internals/clients.md, against what programs keep open with clientv3,
// over JSON, and with Latchkey's client.
//
// Guarantee of client: Watches of etcd's clients.
func TestClientsRecoverFromInterruptions(t *testing.T) {
	for _, row := range interruptions {
		t.Run(row.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { runInterruption(newStreamRig(t, row), row) })
		})
	}
}

func runInterruption(r *streamRig, row interruption) {
	ctx, app := r.Context(), r.etcdClient("app")
	session, err := concurrency.NewSession(app, concurrency.WithTTL(60))
	r.must(err)
	defer session.Orphan()
	watches := map[string]*follower{"clientv3": r.followEtcd(app), "JSON": r.followJSON(), "Latchkey": r.followOwn()}
	observer := r.observeJSON()
	waits := map[string]func() error{
		"app/mutex":    func() error { return concurrency.NewMutex(session, "app/mutex").Lock(ctx) },
		"app/election": func() error { return concurrency.NewElection(session, "app/election").Campaign(ctx, "v") },
		"app/service": func() error {
			locks := v3lockpb.NewLockClient(app.ActiveConnection())
			request := &v3lockpb.LockRequest{Name: []byte("app/service"), Lease: int64(session.Lease())}
			_, err := locks.Lock(ctx, request)
			if err != nil && row.failsWait {
				_, err = locks.Lock(ctx, request, grpc.WaitForReady(true))
			}
			return err
		},
		"app/json-lock":     func() error { return r.waitJSON("/v3/lock/lock", "app/json-lock", session.Lease()) },
		"app/json-election": func() error { return r.waitJSON("/v3/election/campaign", "app/json-election", session.Lease()) },
	}
	results := make(chan error, len(waits))
	for name, wait := range waits {
		r.put(name+"/holder", "")
		go func() { results <- wait() }()
	}
	r.put(watchedKey, "before")
	r.elapse(time.Second)

	resume := r.pause()
	row.happen(r)
	r.put(watchedKey, "meanwhile")
	resume()
	r.elapse(5 * time.Second)
	r.put(watchedKey, "after")
	require.True(r, row.refusal != "" || len(results) == 0, "a wait has ended while its lock is held")
	for name := range waits {
		_, err := r.root.Delete(ctx, name+"/holder")
		r.must(err)
	}
	r.elapse(70 * time.Second) // longer than the lease
	require.Len(r, results, len(waits))

	if row.refusal != "" {
		watches["observer"] = observer
		for name, f := range watches {
			require.Equal(r, r.written[:1], f.revisions, name)
			require.ErrorContains(r, f.err, row.refusal, name)
		}
		for range waits {
			require.ErrorContains(r, <-results, row.refusal)
		}
		return
	}
	for name, f := range watches {
		require.NoError(r, f.err, name)
		require.Equal(r, r.written, f.revisions, name)
	}
	require.Contains(r, observer.revisions, r.written[len(r.written)-1])
	for range waits {
		r.must(<-results)
	}
	r.must(session.Ctx().Err())
	streams := 2
	if row.harmless {
		streams = 1
	}
	require.EqualValues(r, streams, r.watchStreams.Load(), "clientv3's watch streams")
	require.Equal(r, streams, watches["JSON"].requests, "JSON watches")
}

// A watch resumes where it was interrupted, and not at its creation or its last event.
func TestIdleWatchesResumeAtTheInterruption(t *testing.T) {
	for name, happen := range map[string]func(*streamRig){
		"password set":           (*streamRig).setPassword,
		"other watch is revoked": func(r *streamRig) { r.must(r.root.RevokeRole(r.Context(), "app", "root")) },
	} {
		for _, compact := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, compacted %t", name, compact), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { interruptIdleWatches(newStreamRig(t, interruption{}), happen, compact) })
			})
		}
	}
}

func interruptIdleWatches(r *streamRig, happen func(*streamRig), compact bool) {
	r.must(r.root.GrantRole(r.Context(), "app", "root"))
	app := r.etcdClient("app")
	session, err := concurrency.NewSession(app)
	r.must(err)
	defer session.Orphan()
	r.put("app/mutex/holder", "")
	locked := make(chan error, 1)
	go func() { locked <- concurrency.NewMutex(session, "app/mutex").Lock(r.Context()) }()
	r.elapse(time.Second)
	r.put(watchedKey, "before")
	leaders := concurrency.NewElection(session, observedName).Observe(r.Context())
	<-leaders
	app.Watch(r.Context(), "other")
	watches := map[string]*follower{"clientv3": r.followEtcdFrom(app, 0), "Latchkey": r.followOwn()}
	if compact {
		for range 3 {
			r.put("unwatched", "")
		}
		_, err = app.Compact(r.Context(), r.written[0]+3)
		r.must(err)
	}
	r.elapse(time.Second)

	happen(r)
	r.put(watchedKey, "after")
	r.elapse(5 * time.Second)
	for name, f := range watches {
		require.NoError(r, f.err, name)
		require.Equal(r, r.written[1:], f.revisions, name)
	}
	require.Equal(r, "after", string((<-leaders).Kvs[0].Value))
	require.Empty(r, locked)
	_, err = r.root.Delete(r.Context(), "app/mutex/holder")
	r.must(err)
	r.must(<-locked)
}

func TestWatchesLeaveARemovedMember(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{withoutAuth: true})
		root := r.etcdClient("root")
		removed := r.cluster.Add(false)
		app := r.etcdClient("app")
		app.SetEndpoints(r.cluster.Endpoints()[removed])
		r.elapse(time.Second)
		f := r.followEtcd(app)
		r.put(watchedKey, "before")
		r.elapse(time.Second)
		app.SetEndpoints(r.cluster.Endpoints()...)
		r.elapse(5 * time.Second)
		_, err := root.MemberRemove(t.Context(), r.cluster.Member(removed).ID())
		r.must(err)
		r.put(watchedKey, "after")
		r.elapse(10 * time.Second)
		r.must(f.err)
		require.Equal(t, r.written, f.revisions)
		require.Greater(t, r.watchStreams.Load(), int64(1))
	})
}

// A member without a quorum cannot tell whether it has missed the grant of a permission.
func TestWatchIsNotDeniedWithoutAQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{withoutAuth: true, configure: func(_ *streamRig, c *server.Config) { c.Auth.TokenTTL = time.Hour }})
		other := r.cluster.Add(false)
		r.must(r.root.EnableAuth(t.Context()))
		token, err := r.logInJSON()
		r.must(err)
		app := r.connect(clientv3.Config{Token: token})
		r.revokeRole()
		r.cluster.Stop(other)
		r.elapse(5 * time.Second)
		f := r.followEtcd(app)
		require.ErrorContains(t, r.postJSON("/v3/watch", token, watchFrom(1), func(jsonResponse) {}), "stream interrupted")
		r.elapse(time.Second)
		r.must(f.err)
		r.cluster.Restart(other)
		r.elapse(10 * time.Second)
		require.ErrorContains(t, f.err, "permission denied")
	})
}

// clientv3 logs in for each stream that it opens, and a login needs a quorum.
func TestWatchesOutlastLoginsWithoutAQuorum(t *testing.T) {
	for name, endStream := range map[string]func(*streamRig, *clientv3.Client){
		"new watch cannot be checked": func(r *streamRig, app *clientv3.Client) { go app.Watch(r.Context(), "forbidden") },
		"connection is lost":          func(r *streamRig, _ *clientv3.Client) { r.cluster.Kill(0) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { watchThroughOutage(newStreamRig(t, interruption{withoutAuth: true}), endStream) })
		})
	}
}

func watchThroughOutage(r *streamRig, endStream func(*streamRig, *clientv3.Client)) {
	for range 3 {
		r.cluster.Add(false)
		r.elapse(10 * time.Second)
	}
	r.must(r.root.EnableAuth(r.Context()))
	app := r.etcdClient("app")
	app.SetEndpoints(r.cluster.Endpoints()[0])
	r.elapse(time.Second)
	f := r.followEtcd(app)
	needsLeader := app.Watch(clientv3.WithRequireLeader(r.Context()), watchedKey)
	r.elapse(time.Second)
	app.SetEndpoints(r.cluster.Endpoints()[:2]...)
	r.cluster.Kill(2)
	r.cluster.Kill(3)
	endStream(r, app)
	r.elapse(time.Minute)
	r.must(f.err)
	require.Len(r, needsLeader, 1)
	last := <-needsLeader
	require.ErrorIs(r, last.Err(), rpctypes.ErrNoLeader)

	for i := range r.cluster.Endpoints() {
		if r.cluster.Member(i) == nil {
			r.cluster.Restart(i)
		}
	}
	r.put(watchedKey, "after")
	r.elapse(30 * time.Second)
	r.must(f.err)
	require.Equal(r, r.written, f.revisions)
}

// A client that cannot log in again is refused at its next attempt.
func TestRevokedTokenDoesNotReconnectForever(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{})
		token, err := r.logInJSON()
		r.must(err)
		f := r.followEtcd(r.connect(clientv3.Config{Token: token}))
		synctest.Wait()
		r.setPassword()
		r.put(watchedKey, "secret")
		r.elapse(time.Second)
		require.ErrorContains(t, f.err, rpctypes.ErrInvalidAuthToken.Error())
		require.Empty(t, f.revisions)
	})
}

// All clients of a user log in at once, which is more than the member checks at a time.
//
// Guarantee of client: Watches of etcd's clients.
func TestFleetRecoversFromARevocation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{configure: func(_ *streamRig, c *server.Config) { c.Auth.BcryptCost = 11 }})
		var fleet []*follower
		for range 150 {
			fleet = append(fleet, r.followEtcd(r.etcdClient("app")))
			synctest.Wait()
		}
		r.setPassword()
		r.put(watchedKey, "v")
		r.elapse(5 * time.Second)
		for _, f := range fleet {
			r.must(f.err)
			require.Equal(t, r.written, f.revisions)
		}
	})
}

// clientv3 reports the refusal and keeps its other watches. A JSON client that ignores it tries again, but not at once.
func TestWatchRefusedAtTheLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{withoutAuth: true, configure: func(_ *streamRig, c *server.Config) { c.Limits.Watches = 1 }})
		app := r.etcdClient("app")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		first := app.Watch(ctx, watchedKey)
		refused, overJSON := r.followEtcd(app), r.followJSON()
		r.put(watchedKey, "v")
		r.elapse(2500 * time.Millisecond)
		require.Len(t, (<-first).Events, 1)
		cancel()
		r.elapse(time.Second)
		require.ErrorIs(t, refused.err, rpctypes.ErrTooManyRequests)
		require.Equal(t, r.written, overJSON.revisions)
		require.Equal(t, 4, overJSON.requests)
	})
}

func TestJSONWatchEndsAfterACompaction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newStreamRig(t, interruption{})
		r.put(watchedKey, "v")
		_, err := r.etcdClient("root").Compact(t.Context(), r.written[0])
		r.must(err)
		token, err := r.logInJSON()
		r.must(err)
		require.ErrorContains(t, r.postJSON("/v3/watch", token, watchFrom(1), func(jsonResponse) {}), "no watcher is left")
	})
}

// No client resumes a download, so the program starts it again.
func TestInterruptedSnapshotCanBeRepeated(t *testing.T) {
	for name, happen := range map[string]func(*streamRig){
		"password set": func(r *streamRig) { r.must(r.root.ChangePassword(r.Context(), "root", "p")) },
		"slow reader":  func(r *streamRig) { r.elapse(31 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newStreamRig(t, interruption{})
				r.put(watchedKey, strings.Repeat("v", 1<<20))
				c := r.connect(clientv3.Config{Username: "root", Password: "p"}, grpc.WithStaticStreamWindowSize(64<<10))
				download := func(meanwhile func(*streamRig)) error {
					response, err := c.SnapshotWithVersion(t.Context())
					r.must(err)
					defer response.Snapshot.Close()
					meanwhile(r)
					_, err = io.Copy(io.Discard, response.Snapshot)
					return err
				}
				require.Equal(t, codes.Unavailable, status.Code(download(happen)))
				r.must(download(func(*streamRig) {}))
			})
		})
	}
}
