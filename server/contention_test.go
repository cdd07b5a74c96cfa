package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// contest is a cluster whose lock and election services are used, one client
// of each for every member.
type contest struct {
	t         *testing.T
	ctx       context.Context
	cluster   *servertest.Cluster
	client    *client.Client
	locks     []v3lockpb.LockClient
	elections []v3electionpb.ElectionClient
}

func newContest(t *testing.T, members int) *contest {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	c := &contest{t: t, ctx: ctx, cluster: servertest.New(t, members)}
	c.client = c.cluster.Client()
	for _, endpoint := range c.cluster.Endpoints() {
		conn := server.Connect(t, endpoint)
		c.locks = append(c.locks, v3lockpb.NewLockClient(conn))
		c.elections = append(c.elections, v3electionpb.NewElectionClient(conn))
	}
	return c
}

func (c *contest) lease() int64 {
	c.t.Helper()
	info, err := c.client.Grant(c.ctx, time.Minute)
	require.NoError(c.t, err)
	return int64(info.ID)
}

// key waits until the key exists and returns it.
func (c *contest) key(name string) client.KV {
	c.t.Helper()
	kv, err := c.client.GetOne(c.ctx, name)
	if err == nil {
		return kv
	}
	require.ErrorIs(c.t, err, client.ErrNotFound)
	for ev, err := range c.client.Watch(c.ctx, name, client.FromRevision(1)) {
		require.NoError(c.t, err)
		if ev.Type == client.EventPut {
			return ev.KV
		}
	}
	return client.KV{}
}

func (c *contest) keysBelow(name string) int64 {
	c.t.Helper()
	res, err := c.client.Get(c.ctx, name+"/", client.Prefix(), client.CountOnly())
	require.NoError(c.t, err)
	return res.Count
}

// result is what a call in the background came to.
type result[R any] struct {
	response R
	err      error
}

func begin[R any](call func() (R, error)) <-chan result[R] {
	done := make(chan result[R], 1)
	go func() {
		response, err := call()
		done <- result[R]{response, err}
	}()
	return done
}

func (c *contest) lock(ctx context.Context, member int, name string, lease int64) <-chan result[*v3lockpb.LockResponse] {
	return begin(func() (*v3lockpb.LockResponse, error) {
		return c.locks[member].Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
	})
}

func (c *contest) campaign(ctx context.Context, name, value string, lease int64) <-chan result[*v3electionpb.CampaignResponse] {
	return begin(func() (*v3electionpb.CampaignResponse, error) {
		return c.elections[0].Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Value: []byte(value), Lease: lease})
	})
}

// Contenders on all members get the lock in the order in which they came, one at a time.
func TestLockServiceServesInOrder(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 3)
		const contenders = 6
		var waiting [contenders]<-chan result[*v3lockpb.LockResponse]
		var keys [contenders]string
		for i := range contenders {
			lease := c.lease()
			keys[i] = fmt.Sprintf("jobs/%x", lease)
			waiting[i] = c.lock(c.ctx, i%3, "jobs", lease)
			c.key(keys[i])
		}
		for i := range contenders {
			got := <-waiting[i]
			require.NoError(t, got.err)
			require.Equal(t, keys[i], string(got.response.Key))
			require.NotZero(t, got.response.Header.Revision)
			for _, other := range waiting[i+1:] {
				require.Empty(t, other, "one holder at a time")
			}
			_, err := c.locks[(i+1)%3].Unlock(c.ctx, &v3lockpb.UnlockRequest{Key: got.response.Key})
			require.NoError(t, err)
		}
		require.Zero(t, c.keysBelow("jobs"))
	})
}

// One who leaves the middle of the line lets nobody pass who was not due.
func TestLockServiceSurvivesAGapInTheLine(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		first := <-c.lock(c.ctx, 0, "jobs", c.lease())
		require.NoError(t, first.err)
		impatient, leave := context.WithCancel(c.ctx)
		defer leave()
		middle := c.lease()
		left := c.lock(impatient, 0, "jobs", middle)
		c.key(fmt.Sprintf("jobs/%x", middle))
		last := c.lease()
		waiting := c.lock(c.ctx, 0, "jobs", last)
		c.key(fmt.Sprintf("jobs/%x", last))

		leave()
		require.Equal(t, codes.Canceled, status.Code((<-left).err))
		for ev, err := range c.client.Watch(c.ctx, fmt.Sprintf("jobs/%x", middle), client.FromRevision(1), client.WithoutPuts()) {
			require.NoError(t, err)
			require.Equal(t, client.EventDelete, ev.Type, "who gave up leaves no key")
			break
		}
		require.Empty(t, waiting)
		_, err := c.locks[0].Unlock(c.ctx, &v3lockpb.UnlockRequest{Key: first.response.Key})
		require.NoError(t, err)
		require.NoError(t, (<-waiting).err)
	})
}

// Whose lease ends in the line hears of it at once, and not when it is its turn.
func TestContendersWhoseLeaseEnds(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		held := <-c.lock(c.ctx, 0, "jobs", c.lease())
		require.NoError(t, held.err)
		led := <-c.campaign(c.ctx, "leader", "first", c.lease())
		require.NoError(t, led.err)

		lease := c.lease()
		waiting := c.lock(c.ctx, 0, "jobs", lease)
		running := c.campaign(c.ctx, "leader", "second", lease)
		c.key(fmt.Sprintf("jobs/%x", lease))
		c.key(fmt.Sprintf("leader/%x", lease))
		require.NoError(t, c.client.Revoke(c.ctx, client.LeaseID(lease)))
		require.EqualError(t, (<-waiting).err, "rpc error: code = Unknown desc = mutex: session is expired")
		require.EqualError(t, (<-running).err, "rpc error: code = Unknown desc = election: session is expired")
		require.EqualValues(t, 1, c.keysBelow("jobs"))
	})
}

// Without a lease the server makes one, which a call that fails takes away again.
func TestLockServiceMakesALease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		held := <-c.lock(c.ctx, 0, "jobs", 0)
		require.NoError(t, held.err)
		kv := c.key(string(held.response.Key))
		require.Equal(t, fmt.Sprintf("jobs/%x", int64(kv.Lease)), kv.Key)
		info, err := c.client.TimeToLive(c.ctx, kv.Lease)
		require.NoError(t, err)
		require.Equal(t, time.Minute, info.Granted)

		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		left := c.lock(ctx, 0, "jobs", 0)
		for ev, err := range c.client.Watch(c.ctx, "jobs/", client.Prefix(), client.FromRevision(1)) {
			require.NoError(t, err)
			if ev.KV.Key != kv.Key && ev.Type == client.EventPut {
				cancel()
			}
			if ev.KV.Key != kv.Key && ev.Type == client.EventDelete {
				break
			}
		}
		require.Error(t, (<-left).err)
		leases, err := c.client.Leases(c.ctx)
		require.NoError(t, err)
		require.Equal(t, []client.LeaseID{kv.Lease}, leases)
	})
}

// The service and our recipe keep each other out.
//
// Guarantee of recipes/lock: Locks of etcd's clients.
func TestLockServiceExcludesTheRecipe(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		held, err := lock.New(c.client, "jobs").Acquire(c.ctx)
		require.NoError(t, err)
		lease := c.lease()
		waiting := c.lock(c.ctx, 0, "jobs", lease)
		c.key(fmt.Sprintf("jobs/%x", lease))
		require.NoError(t, held.Release(c.ctx))
		require.NoError(t, (<-waiting).err)
		_, err = lock.New(c.client, "jobs").TryAcquire(c.ctx)
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// A member that stops does not keep those who wait, and not their keys either.
func TestLockServiceEndsWithItsMember(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 3)
		held := <-c.lock(c.ctx, 1, "jobs", c.lease())
		require.NoError(t, held.err)
		lease := c.lease()
		waiting := c.lock(c.ctx, 0, "jobs", lease)
		c.key(fmt.Sprintf("jobs/%x", lease))
		c.cluster.Stop(0)
		require.Equal(t, codes.Unavailable, status.Code((<-waiting).err))
		require.EqualValues(t, 1, c.keysBelow("jobs"))
	})
}

func TestElectionService(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		name := []byte("leader")
		_, err := c.elections[0].Leader(c.ctx, &v3electionpb.LeaderRequest{Name: name})
		require.EqualError(t, err, "rpc error: code = Unknown desc = election: no leader")
		observed, err := c.elections[0].Observe(c.ctx, &v3electionpb.LeaderRequest{Name: name})
		require.NoError(t, err)
		see := func(want string) {
			t.Helper()
			got, err := observed.Recv()
			require.NoError(t, err)
			require.Equal(t, want, string(got.Kv.Value))
			require.GreaterOrEqual(t, got.Header.Revision, got.Kv.ModRevision)
		}

		first := <-c.campaign(c.ctx, "leader", "a", c.lease())
		require.NoError(t, first.err)
		see("a")
		lease := c.lease()
		next := c.campaign(c.ctx, "leader", "b", lease)
		c.key(fmt.Sprintf("leader/%x", lease))
		again := c.campaign(c.ctx, "leader", "bb", lease) // joins the call before, with another value

		leader := first.response.Leader
		_, err = c.elections[0].Proclaim(c.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("A")})
		require.NoError(t, err)
		see("A")
		// What was observed is compacted away, and observing goes on.
		res, err := c.client.Put(c.ctx, "other", nil)
		require.NoError(t, err)
		require.NoError(t, c.client.Compact(c.ctx, res.Revision))

		leader.Lease = 0 // which keeps the one that the key has
		_, err = c.elections[0].Proclaim(c.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("AA")})
		require.NoError(t, err)
		see("AA")
		require.NotZero(t, c.key(string(leader.Key)).Lease)
		_, err = c.elections[0].Resign(c.ctx, &v3electionpb.ResignRequest{Leader: leader})
		require.NoError(t, err)
		second := <-next
		require.NoError(t, second.err)
		require.NoError(t, (<-again).err)
		got, err := observed.Recv()
		require.NoError(t, err)
		require.True(t, strings.HasPrefix(string(got.Kv.Value), "b"))
		require.Equal(t, second.response.Leader.Key, got.Kv.Key)
		_, err = c.elections[0].Proclaim(c.ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("late")})
		require.EqualError(t, err, "rpc error: code = Unknown desc = election: not leader")
		_, err = c.elections[0].Resign(c.ctx, &v3electionpb.ResignRequest{Leader: leader})
		require.NoError(t, err, "as for etcd")
		for _, call := range []func() error{
			func() error {
				_, err := c.elections[0].Proclaim(c.ctx, &v3electionpb.ProclaimRequest{})
				return err
			},
			func() error {
				_, err := c.elections[0].Resign(c.ctx, &v3electionpb.ResignRequest{})
				return err
			},
		} {
			require.EqualError(t, call(), `rpc error: code = Unknown desc = "leader" field must be provided`)
		}
		c.cluster.Stop(0)
		for err == nil {
			_, err = observed.Recv()
		}
		require.Equal(t, codes.Unavailable, status.Code(err), "the end is told")
	})
}

// The lock and election services act with the permissions of the caller,
// and stop when those are revoked.
func TestContentionRights(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		conn := server.Connect(t, s.cluster.Endpoints()[0])
		defer conn.Close()
		locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
		denied := func(err error) {
			t.Helper()
			require.Equal(t, "etcdserver: permission denied", status.Convert(err).Message())
		}

		held, err := locks.Lock(s.user, &v3lockpb.LockRequest{Name: []byte("a-lock")})
		require.NoError(t, err)
		_, err = locks.Unlock(s.user, &v3lockpb.UnlockRequest{Key: held.Key})
		require.NoError(t, err)
		_, err = locks.Lock(s.user, &v3lockpb.LockRequest{Name: []byte("c-lock")})
		denied(err)
		_, err = locks.Unlock(s.user, &v3lockpb.UnlockRequest{Key: []byte("c-lock/1")})
		denied(err)
		_, err = locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: []byte("a-lock")})
		require.Error(t, err, "nobody in particular")

		led, err := elections.Campaign(s.user, &v3electionpb.CampaignRequest{Name: []byte("a-leader"), Value: []byte("u")})
		require.NoError(t, err)
		_, err = elections.Campaign(s.user, &v3electionpb.CampaignRequest{Name: []byte("c-leader")})
		denied(err)
		_, err = elections.Leader(s.user, &v3electionpb.LeaderRequest{Name: []byte("e-leader")})
		denied(err)
		_, err = elections.Proclaim(s.user, &v3electionpb.ProclaimRequest{Leader: &v3electionpb.LeaderKey{Key: []byte("c-leader/1"), Rev: 1}})
		denied(err)

		observed, err := elections.Observe(s.user, &v3electionpb.LeaderRequest{Name: []byte("a-leader")})
		require.NoError(t, err)
		got, err := observed.Recv()
		require.NoError(t, err)
		require.Equal(t, "u", string(got.Kv.Value))
		s.revoke(s.root, "a", "b")
		_, err = elections.Proclaim(s.root, &v3electionpb.ProclaimRequest{Leader: led.Leader, Value: []byte("secret")})
		require.NoError(t, err)
		_, err = observed.Recv()
		requireInterrupted(t, err, "etcdserver: permission denied")
		s.grant(s.root, authpb.Permission_READ, "a", "b")
		_, err = elections.Leader(s.user, &v3electionpb.LeaderRequest{Name: []byte("a-leader")})
		require.NoError(t, err)
	})
}

// A wait ends after root has attached a key of its own to the lease that the member made for it, or has not.
//
// Guarantee of server: Cleanup.
func TestCleanupDeletesOnlyWhatTheCallerMay(t *testing.T) {
	t.Parallel()
	waits := map[string]func(context.Context, *grpc.ClientConn){
		"lock": func(ctx context.Context, conn *grpc.ClientConn) {
			_, _ = v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("a")})
		},
		"campaign": func(ctx context.Context, conn *grpc.ClientConn) {
			_, _ = v3electionpb.NewElectionClient(conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("a")})
		},
	}
	nothing := func(*secured) {}
	forbid := func(s *secured) { s.revoke(s.root, "a", "b") }
	deleteUser := func(s *secured) {
		_, err := s.auths[0].UserDelete(s.root, &pb.AuthUserDeleteRequest{Name: "u"})
		require.NoError(s, err)
	}
	for _, c := range []struct {
		name          string
		event         func(*secured)
		attach, reuse bool // root attaches its key; root overwrites the waiter's, without a lease
		expire        bool
		leases        int
	}{
		{name: "canceled", event: nothing},
		{name: "token expired", event: nothing, expire: true},
		{name: "foreign key", event: nothing, attach: true, leases: 1},
		{name: "foreign key, token expired", event: nothing, expire: true, attach: true, leases: 1},
		{name: "foreign key, permission lost", event: forbid, attach: true, leases: 1},
		{name: "foreign key, user deleted", event: deleteUser, attach: true, leases: 1},
		{name: "key reused, user deleted", event: deleteUser, reuse: true, leases: 1},
	} {
		for name, wait := range waits {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) {
						cheap(c)
						c.Auth.TokenTTL = tokenTTL
					})))
					m := s.members[0]
					_, err := m.Put(s.root, put("a/holder", ""))
					require.NoError(t, err)
					ctx, cancel := context.WithCancel(s.user)
					defer cancel()
					go wait(ctx, server.Connect(t, s.cluster.Endpoints()[0]))
					synctest.Wait()
					waiters, err := m.Range(s.root, &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a/holder")})
					require.NoError(t, err)
					require.Len(t, waiters.Kvs, 1)
					waiter := waiters.Kvs[0]
					switch {
					case c.attach:
						_, err = m.Put(s.root, &pb.PutRequest{Key: []byte("private"), Lease: waiter.Lease})
					case c.reuse:
						_, err = m.Put(s.root, &pb.PutRequest{Key: waiter.Key})
					}
					require.NoError(t, err)

					if c.expire {
						time.Sleep(2 * tokenTTL)
						s.root = s.as(0, "root", rootPassword)
					}
					c.event(s)
					cancel()
					synctest.Wait()
					for key, stays := range map[string]bool{"private": c.attach, string(waiter.Key): c.reuse} {
						got, err := m.Range(s.root, get(key))
						require.NoError(t, err)
						require.Equal(t, stays, got.Count == 1, key)
					}
					leases, err := m.LeaseLeases(s.root, &pb.LeaseLeasesRequest{})
					require.NoError(t, err)
					require.Len(t, leases.Leases, c.leases)
				})
			})
		}
	}
}

// The lock and election services over JSON, as programs without gRPC use them.
func TestContentionGateway(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newContest(t, 1)
		transport := &http.Transport{DialContext: memnet.DialContext}
		defer transport.CloseIdleConnections()
		post := func(path, body string) (code int, response io.Reader) {
			t.Helper()
			r, err := http.NewRequestWithContext(c.ctx, http.MethodPost, "http://"+c.cluster.Endpoints()[0]+path, strings.NewReader(body))
			require.NoError(t, err)
			resp, err := (&http.Client{Transport: transport}).Do(r)
			require.NoError(t, err)
			t.Cleanup(func() { _ = resp.Body.Close() })
			return resp.StatusCode, resp.Body
		}
		call := func(path, body string) (code int, answer map[string]any) {
			t.Helper()
			code, response := post(path, body)
			text, err := io.ReadAll(response)
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(text, &answer), string(text))
			return code, answer
		}

		code, held := call("/v3/lock/lock", `{"name":"am9icw=="}`) // jobs
		require.Equal(t, http.StatusOK, code, held)
		require.NotEmpty(t, held["header"].(map[string]any)["revision"])
		code, _ = call("/v3beta/lock/unlock", `{"key":"`+held["key"].(string)+`"}`)
		require.Equal(t, http.StatusOK, code)
		require.Zero(t, c.keysBelow("jobs"))

		code, answer := call("/v3/election/leader", `{"name":"YQ=="}`)
		require.Equal(t, http.StatusInternalServerError, code)
		require.Equal(t, "election: no leader", answer["message"])
		code, led := call("/v3/election/campaign", `{"name":"YQ==","value":"dg=="}`)
		require.Equal(t, http.StatusOK, code, led)
		leader, err := json.Marshal(led["leader"])
		require.NoError(t, err)
		_, stream := post("/v3/election/observe", `{"name":"YQ=="}`)
		observed := bufio.NewScanner(stream)
		require.True(t, observed.Scan())
		require.Contains(t, observed.Text(), `"result":`)
		require.Contains(t, observed.Text(), `"value":"dg=="`)
		code, answer = call("/v3/election/proclaim", `{"leader":`+string(leader)+`,"value":"dw=="}`)
		require.Equal(t, http.StatusOK, code, answer)
		require.True(t, observed.Scan())
		require.Contains(t, observed.Text(), `"value":"dw=="`)
		code, answer = call("/v3/election/leader", `{"name":"YQ=="}`)
		require.Equal(t, http.StatusOK, code)
		require.Equal(t, "dw==", answer["kv"].(map[string]any)["value"])
		code, _ = call("/v3/election/resign", `{"leader":`+string(leader)+`}`)
		require.Equal(t, http.StatusOK, code)
	})
}
