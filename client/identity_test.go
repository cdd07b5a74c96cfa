package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

var abc = []string{"a", "b", "c"}

func newHistory(name string, id uint64, identity string, revision int64) *history {
	return &history{name: name, id: id, identity: identity, revision: revision, leases: make(map[int64]bool)}
}

// withAddresses runs f in a bubble with a network in which the endpoints a, b and c lead to h.
func withAddresses(t *testing.T, h *history, f func(t *testing.T, a *addresses)) {
	bubble.Test(t, func(t *testing.T) {
		a := &addresses{listeners: make(map[string]*bufconn.Listener), stops: make(map[string]func())}
		t.Cleanup(func() {
			for name := range a.stops {
				a.route(name, nil)
			}
		})
		for _, name := range abc {
			a.route(name, h)
		}
		f(t, a)
	})
}

func open(t *testing.T, cfg Config) *Client {
	c, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func put(ctx context.Context, c *Client) error {
	_, err := c.Put(ctx, "k", nil)
	return err
}

// use writes, and reads without a leader.
func use(ctx context.Context, c *Client) (write, read error) {
	_, read = c.Get(ctx, "k", Serializable())
	return put(ctx, c), read
}

// arrangement says what is behind each of three endpoints: the client's cluster (O), one with another id (X), one with
// the same id and another history (T), or nothing (-).
type arrangement string

// servers describes the clusters of an arrangement.
type servers struct {
	identities              bool
	twinRevision            int64 // the client's cluster is at about 100
	password, otherPassword string
}

// expected returns the cluster that a running client and a new one must use, or '-' if they must fail.
func (r arrangement) expected(s servers) (running, fresh byte) {
	up := strings.ReplaceAll(string(r), "-", "")
	if s.password != s.otherPassword { // the others do not identify themselves
		up = strings.Repeat("O", strings.Count(up, "O"))
	}
	running, fresh = '-', '-'
	if up != "" && strings.Count(up, up[:1]) == len(up) {
		if fresh = up[0]; len(up) >= 2 {
			running = up[0]
		}
	}
	if strings.Contains(up, "O") {
		running = 'O'
	}
	return running, fresh
}

// Guarantee of client: One cluster.
func TestEveryArrangementOfThreeEndpoints(t *testing.T) {
	const kinds = "OXT-"
	sample := []arrangement{"OXT", "TT-", "XT-", "T--", "XXX"}
	cases := map[string]servers{
		"identities":                 {true, 5000, "", ""},
		"identities and users":       {true, 5000, "p", "p"},
		"identities and other users": {true, 5000, "p", "q"},
		"etcd, behind":               {false, 5, "", ""},
		"etcd, ahead":                {false, 5000, "", ""},
		"etcd with users, behind":    {false, 5, "p", "p"},
		"etcd with users, ahead":     {false, 5000, "p", "p"},
	}
	for name, s := range testrun.Sample(cases, "identities", "identities and other users", "etcd, behind") {
		for i := range 64 {
			r := arrangement([]byte{kinds[i/16], kinds[i/4%4], kinds[i%4]})
			unsorted := i/16 > i/4%4 || i/4%4 > i%4
			if unsorted && !testrun.AtLeast(testrun.Full) {
				continue // a permutation of another arrangement; the client shuffles its endpoints anyway
			}
			if !testrun.AtLeast(testrun.Integration) && !slices.Contains(sample, r) {
				continue
			}
			t.Run(name+"/"+string(r), func(t *testing.T) { testArrangement(t, s, r) })
		}
	}
}

func testArrangement(t *testing.T, s servers, r arrangement) {
	clusters := map[byte]*history{'O': newHistory("O", 1, "", 100), 'X': newHistory("X", 2, "", 5000), 'T': newHistory("T", 1, "", s.twinRevision)}
	for _, h := range clusters {
		if h.password = s.otherPassword; s.identities {
			h.identity = h.name
		}
	}
	clusters['O'].password = s.password
	// requireUses checks that c works in the wanted cluster, or fails, and touches no other.
	requireUses := func(t *testing.T, c *Client, want byte) {
		for _, h := range clusters {
			h.set(func(h *history) { h.used = 0 })
		}
		write, read := use(t.Context(), c)
		for kind, h := range clusters {
			require.Equal(t, kind == want, h.uses() > 0, "requests at %c; write: %v; read: %v", kind, write, read)
		}
		require.Equal(t, [2]bool{want == '-', want == '-'}, [2]bool{write != nil, read != nil}, "write: %v; read: %v", write, read)
		require.NotErrorIs(t, write, ErrUncertain)
	}
	withAddresses(t, clusters['O'], func(t *testing.T, a *addresses) {
		var log logtest.Recorder
		cfg := Config{Endpoints: abc, Dialer: a.dial, RequestTimeout: 2 * time.Second, Logger: log.Logger(slog.LevelInfo)}
		if s.password != "" {
			cfg.Username, cfg.Password = "u", s.password
		}
		c := open(t, cfg)
		session, err := c.Session(t.Context())
		require.NoError(t, err)
		requireUses(t, c, 'O')
		synctest.Wait()
		for i, name := range abc {
			a.route(name, nil)
			a.route(name, clusters[r[i]])
		}
		synctest.Wait()

		running, fresh := r.expected(s)
		requireUses(t, c, running)
		pass(4 * time.Second) // a renewal, and checks of all endpoints
		requireUses(t, c, running)
		switch running {
		case 'O':
			require.NoError(t, session.Err())
			synctest.Wait() // another goroutine writes the log
			require.Equal(t, strings.ContainsAny(string(r), "XT"), len(log.Lines("not using an endpoint")) > 0)
			require.Zero(t, c.Epoch())
		case '-':
			require.True(t, c.Trouble() != nil || errors.Is(put(t.Context(), c), ErrUnauthenticated))
			require.Zero(t, c.Epoch())
		default:
			require.ErrorIs(t, session.Err(), ErrClusterChanged)
			require.EqualValues(t, 1, c.Epoch())
		}
		requireUses(t, open(t, cfg), fresh)
	})
}

func TestAListWithTwoClustersIsReportedUntilItIsFixed(t *testing.T) {
	own, twin := newHistory("O", 1, "", 1), newHistory("T", 1, "", 1) // two new etcd clusters differ only in their URLs
	twin.advertised = []string{"http://c:1"}
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		a.route("c", twin)
		c := open(t, Config{Endpoints: abc, Dialer: a.dial})
		err := put(t.Context(), c)
		require.ErrorIs(t, err, ErrUnavailable)
		require.ErrorContains(t, err, "the endpoints belong to different clusters")
		a.route("c", nil)
		require.NoError(t, put(t.Context(), c))
		require.Zero(t, twin.uses())
	})
}

// Guarantee of client: One cluster.
func TestASurvivorWithoutALeaderPreventsAMove(t *testing.T) {
	for _, identity := range []string{"", "old"} {
		own, next := newHistory("O", 1, identity, 100), newHistory("T", 1, strings.ToUpper(identity), 1)
		withAddresses(t, own, func(t *testing.T, a *addresses) {
			c := open(t, Config{Endpoints: abc, Dialer: a.dial})
			require.NoError(t, put(t.Context(), c))
			own.set(func(h *history) { h.noLeader = true })
			a.route("a", next)
			a.route("b", next)
			a.route("c", own)
			synctest.Wait()
			require.Error(t, put(t.Context(), c))
			_, err := c.Get(t.Context(), "k", Serializable())
			require.NoError(t, err)
			require.Zero(t, next.uses())

			a.route("c", nil)
			synctest.Wait()
			require.NoError(t, put(t.Context(), c))
			require.EqualValues(t, 1, c.Epoch())
		})
	}
}

func TestATokenOfTheOldEtcdClusterIsReplaced(t *testing.T) {
	own, restored := newHistory("O", 1, "", 100), newHistory("T", 1, "", 5)
	own.password, restored.password = "p", "p"
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		c := open(t, Config{Endpoints: []string{"a"}, Dialer: a.dial, Username: "u", Password: "p"})
		require.NoError(t, put(t.Context(), c))
		a.route("a", restored)
		synctest.Wait()
		require.Less(t, took(func() { require.NoError(t, put(t.Context(), c)) }), time.Second)
		require.EqualValues(t, 1, c.Epoch())
	})
}

func TestGainingAnIdentityIsNoChange(t *testing.T) {
	own := newHistory("O", 0xab, "", 100)
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		c := open(t, Config{Endpoints: abc, Dialer: a.dial})
		for _, step := range [][2]string{{"", "ab"}, {"x", "ab/x"}, {"", "ab/x"}} {
			own.set(func(h *history) { h.identity = step[0] })
			pass(time.Minute)
			id, err := c.ClusterID(t.Context())
			require.NoError(t, err)
			require.Equal(t, step[1], id)
		}
		require.Zero(t, c.Epoch())
	})
}

// Guarantee of client: Fallback and pinning.
func TestAPinnedClientUsesNoOtherCluster(t *testing.T) {
	for name, pair := range map[string][2]*history{
		"another identity": {newHistory("O", 1, "x", 100), newHistory("T", 1, "y", 5000)},
		"no identity":      {newHistory("O", 1, "x", 100), newHistory("T", 1, "", 5000)},
		"another id":       {newHistory("O", 1, "", 100), newHistory("X", 2, "", 5000)},
	} {
		own, other := pair[0], pair[1]
		withAddresses(t, own, func(t *testing.T, a *addresses) {
			pin, err := open(t, Config{Endpoints: abc, Dialer: a.dial}).ClusterID(t.Context())
			require.NoError(t, err)
			a.route("b", other)
			a.route("c", other)
			c := open(t, Config{Endpoints: abc, Dialer: a.dial, ClusterID: pin})
			require.NoError(t, put(t.Context(), c), name)
			a.route("a", other)
			synctest.Wait()
			require.ErrorContains(t, put(t.Context(), c), "Config.ClusterID is "+pin, name)
			a.route("b", own)
			require.NoError(t, put(t.Context(), c), name)
			require.Zero(t, other.uses(), name)
		})
	}
}

func TestAPinnedClientAcceptsItsOwnEtcdAgain(t *testing.T) {
	for name, revision := range map[string]int64{"after an empty one": 1, "after one that is ahead": 5000} {
		own, other := newHistory("O", 1, "", 100), newHistory("T", 1, "", revision)
		withAddresses(t, own, func(t *testing.T, a *addresses) {
			c := open(t, Config{Endpoints: abc, Dialer: a.dial, ClusterID: "1"})
			_, err := c.Session(t.Context())
			require.NoError(t, err)
			serve := func(h *history) error {
				for _, name := range abc {
					a.route(name, nil)
				}
				for _, name := range abc {
					a.route(name, h)
				}
				pass(20 * time.Second) // longer than the session lasts
				return put(t.Context(), c)
			}
			require.ErrorIs(t, serve(other), ErrUnavailable, name)
			require.ErrorIs(t, serve(other), ErrUnavailable, "%s, restarted", name)
			require.NoError(t, serve(own), name)
			require.Zero(t, other.uses(), name)
			require.Zero(t, c.Epoch(), name)
		})
	}
}

func TestErrorStatesAnEndpointsReasonOnce(t *testing.T) {
	withAddresses(t, newHistory("O", 1, "x", 100), func(t *testing.T, a *addresses) {
		err := put(t.Context(), open(t, Config{Endpoints: []string{"a"}, Dialer: a.dial, ClusterID: "2"}))
		require.ErrorIs(t, err, ErrUnavailable)
		require.Equal(t, 1, strings.Count(err.Error(), "Config.ClusterID is 2"), err)
	})
}

func TestOnlyAWholeNewListMovesWithoutAMajority(t *testing.T) {
	own, next := newHistory("O", 1, "x", 100), newHistory("X", 2, "y", 1)
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		c := open(t, Config{Endpoints: []string{"a"}, Dialer: a.dial})
		require.NoError(t, put(t.Context(), c))
		a.route("a", nil)
		a.route("b", next)
		a.route("c", next)
		synctest.Wait() // a write on the broken connection would be uncertain
		require.NoError(t, c.SetEndpoints("a", "b"))
		require.ErrorContains(t, put(t.Context(), c), "b: is not in the client's cluster")
		require.NoError(t, c.SetEndpoints("c", "down"))
		require.NoError(t, put(t.Context(), c))
		require.EqualValues(t, 1, c.Epoch())
	})
}

// A proxy that forwards single requests keeps the client's connection when its backend changes.
func TestAChangeOnOneConnectionIsNoticed(t *testing.T) {
	own := newHistory("O", 1, "", 100)
	own.password = "p"
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		c := open(t, Config{Endpoints: []string{"a"}, Dialer: a.dial, Username: "u", Password: "p"})
		require.NoError(t, put(t.Context(), c))
		own.set(func(h *history) { h.revision = 50 })
		pass(6 * time.Second)
		require.EqualValues(t, 1, c.Epoch(), "a rollback, without Status")

		own.set(func(h *history) { h.id = 2 })
		require.ErrorIs(t, put(t.Context(), c), ErrUncertain, "another cluster's response is no result")
		require.NoError(t, put(t.Context(), c))
		require.EqualValues(t, 2, c.Epoch())
	})
}

func TestASlowCheckKeepsAConnectionWithRenewals(t *testing.T) {
	own := newHistory("O", 1, "x", 100)
	withAddresses(t, own, func(t *testing.T, a *addresses) {
		c := open(t, Config{Endpoints: []string{"a"}, Dialer: a.dial})
		session, err := c.Session(t.Context())
		require.NoError(t, err)
		pass(4 * time.Second) // the first renewal
		own.set(func(h *history) { h.listDelay = time.Hour })
		pass(time.Minute)
		require.Equal(t, Active, session.State())
		require.NoError(t, put(t.Context(), c))
		a.mu.Lock()
		defer a.mu.Unlock()
		require.Equal(t, 1, a.dials)
	})
}

// Guarantee of client: Fallback and pinning.
func TestAnAdvertisedURLNeedsProof(t *testing.T) {
	for _, c := range []struct {
		name, identity string
		twin           *history // nil if the URL leads to the client's cluster
		session, used  bool
	}{
		{"the same identity", "x", nil, false, true},
		{"the client's lease", "", nil, true, true},
		{"no proof", "", nil, false, false},
		{"another identity", "x", newHistory("T", 1, "y", 5000), true, false},
		{"no lease", "", newHistory("T", 1, "", 5000), true, false},
		{"other users", "", &history{name: "T", password: "q", id: 1}, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			WithoutDialer(t, func(t *testing.T, dial []grpc.DialOption) {
				own := newHistory("O", 1, c.identity, 100)
				tunnel, stop := listen(t, own)
				url, _ := listen(t, cmp.Or(c.twin, own))
				own.set(func(h *history) { h.advertised = []string{"http://" + url} })
				client := open(t, Config{Endpoints: []string{tunnel}, Username: "u", Password: "p", RequestTimeout: time.Minute, DialOptions: dial})
				require.NoError(t, put(t.Context(), client))
				if c.session {
					_, err := client.Session(t.Context())
					require.NoError(t, err)
				}
				stop()
				err := readUntil(t.Context(), client, url)
				require.Equal(t, c.used, err == nil, "%v", err)
				require.Zero(t, client.Epoch())
				require.True(t, c.twin == nil || c.twin.uses() == 0)
			})
		})
	}
}

// readUntil reads until that succeeds, or fails with an error that is permanent or names text.
func readUntil(ctx context.Context, c *Client, text string) (err error) {
	for range 120 {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		_, err = c.Get(ctx, "k")
		cancel()
		// A deadline may pass during an attempt "at" the endpoint, which says nothing about its verdict.
		_, reasons, _ := strings.Cut(fmt.Sprint(err), ": ")
		if !IsTransient(err) || strings.Contains(reasons, text+": ") {
			break
		}
	}
	return err
}

func listen(t *testing.T, h *history) (addr string, stop func()) {
	l := memnet.Listen(t)
	stop = h.serve(l)
	t.Cleanup(stop)
	return l.Addr().String(), stop
}

func TestSetEndpointsForgetsTheAdvertisedURLs(t *testing.T) {
	t.Parallel()
	WithoutDialer(t, func(t *testing.T, dial []grpc.DialOption) {
		own := newHistory("O", 1, "x", 100)
		addr, _ := listen(t, own)
		own.set(func(h *history) { h.advertised = []string{"http://" + addr} })
		c := open(t, Config{Endpoints: []string{addr}, DialOptions: dial})
		require.NoError(t, put(t.Context(), c))
		require.NoError(t, c.SetEndpoints(memnet.Addr(t)))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		require.ErrorIs(t, put(ctx, c), ErrUnavailable)
	})
}

// Guarantee of client: Unknown outcomes.
func TestNoSpaceIsCertainOnlyWithProof(t *testing.T) {
	for _, c := range []struct {
		identity           string
		applied, uncertain bool
	}{{"", true, true}, {"", false, false}, {"latchkey", false, false}} {
		own := newHistory("O", 1, c.identity, 100)
		own.full = func() bool { return c.applied }
		withAddresses(t, own, func(t *testing.T, a *addresses) {
			client := open(t, Config{Endpoints: abc, Dialer: a.dial})
			_, err := client.Get(t.Context(), "k")
			require.NoError(t, err)
			var errs [2]error
			require.Zero(t, took(func() {
				errs[0] = put(WithReserve(t.Context()), client)
				_, errs[1] = client.Grant(t.Context(), time.Minute)
			}))
			for _, err := range errs {
				require.ErrorIs(t, err, ErrNoSpace)
				require.Equal(t, c.uncertain, errors.Is(err, ErrUncertain), "%+v: %v", c, err)
			}
			own.set(func(h *history) { require.LessOrEqual(t, h.revision, int64(101), "applied once at most") })
		})
	}
}
