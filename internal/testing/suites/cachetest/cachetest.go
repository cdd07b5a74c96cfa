// Package cachetest holds what package cache promises on top of any server that
// speaks the etcd v3 API. It is test support: the tests of Latchkey's server run
// it against their members, and the interop tests against etcd.
//
// Like package cache, it is an extra. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package cachetest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/cache"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
const caseTimeout = 45 * time.Second

// Run runs all cases against the cluster at endpoints. Each case uses keys of
// its own, named after it, and leaves other keys alone; history is compacted on
// the way.
func Run(t *testing.T, endpoints []string) {
	suite.Run(t, endpoints)
}

var suite = conformance.Suite[harness]{
	Name:    "cachetest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Read/Content", Run: testContent},
		{Name: "Read/Pages", Run: testPages},
		{Name: "Read/Indexes", Run: testIndexes},
		{Name: "Read/Filter", Run: testFilter},
		{Name: "Read/WholeTransactions", Run: testWholeTransactions},
		{Name: "Read/Rejected", Run: testRejected},
		{Name: "Rev/ReadYourWrites", Run: testReadYourWrites},
		{Name: "Rev/QuietPrefix", Run: testQuietPrefix},
		{Name: "Rev/WatchAtTheEnd", Run: testWatchAtTheEnd},
		{Name: "Events/OldAndNew", Run: testEvents},
		{Name: "Events/SlowLoop", Run: testSlowLoop},
		{Name: "Events/ManyLoops", Run: testManyLoops},
		{Name: "Faults/Compacted", Run: testCompacted},
		{Name: "Faults/CompactedWhileReading", Run: testCompactedWhileReading},
		{Name: "Faults/NetworkCut", Run: testNetworkCut},
		{Name: "Faults/AnswersLost", Run: testAnswersLost},
		{Name: "Faults/MemberBehind", Run: testMemberBehind},
		{Name: "Faults/Refused", Run: testRefused},
		{Name: "Callbacks/FilterFails", Run: testFilterFails},
		{Name: "Callbacks/FilterCloses", Run: testFilterCloses},
		{Name: "Property/EqualsTheStore", Run: testEqualsTheStore},
		{Name: "Ends/Closed", Run: testClosed},
		{Name: "Ends/Contexts", Run: testContexts},
		{Name: "Persistent/Life", Run: testPersistentLife},
		{Name: "Persistent/Heals", Run: testPersistentHeals},
		{Name: "Persistent/Taken", Run: testPersistentTaken},
		{Name: "Persistent/OfASession", Run: testPersistentOfASession},
		{Name: "Persistent/TwoOfOneClient", Run: testPersistentTwoOfOneClient},
		{Name: "Persistent/Refused", Run: testPersistentRefused},
		{Name: "Persistent/LateCreate", Run: testPersistentLateCreate},
	},
	Concurrent: []conformance.Case[harness]{
		{Name: "Faults/Outage", Run: testOutage},
		{Name: "Persistent/Unwatched", Run: testPersistentUnwatched},
		{Name: "Faults/WatchRefused", Run: testWatchRefused},
	},
}

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

// put writes a number as a cache of numbers reads it.
func (h *harness) put(key string, n int) client.Revision {
	h.T.Helper()
	return h.Put(key, fmt.Sprint(n))
}

func (h *harness) delete(key string, opts ...client.DeleteOption) client.Revision {
	h.T.Helper()
	res, err := h.Client.Delete(h.Ctx, key, opts...)
	require.NoError(h.T, err)
	return res.Revision
}

func (h *harness) txn(ops ...client.Op) client.Revision {
	h.T.Helper()
	res, err := h.Client.Txn().Then(ops...).Commit(h.Ctx)
	require.NoError(h.T, err)
	return res.Revision
}

// numbers returns a cache of the numbers below "n/", read by the client.
func (h *harness) numbers(c *client.Client, opts ...cache.Option[int]) *cache.Cache[int] {
	h.T.Helper()
	return open(h, c, "n/", opts...)
}

// open returns a cache that has been read.
func open[T any](h *harness, c *client.Client, prefix string, opts ...cache.Option[T]) *cache.Cache[T] {
	h.T.Helper()
	ca, err := cache.New(c, prefix, opts...)
	require.NoError(h.T, err)
	h.T.Cleanup(func() { require.NoError(h.T, ca.Close()) })
	require.NoError(h.T, ca.WaitSynced(h.Ctx))
	return ca
}

// reached waits until the cache has a revision.
func (h *harness) reached(ca *cache.Cache[int], rev client.Revision) {
	h.T.Helper()
	require.NoError(h.T, ca.WaitRev(h.Ctx, rev))
	require.GreaterOrEqual(h.T, ca.Rev(), rev)
}

// equalsStore compares a view with what the store has at the view's revision, as
// the client's own reads tell it. It is false when that revision is compacted.
func (h *harness) equalsStore(v *cache.View[int]) bool {
	h.T.Helper()
	want, _, err := client.NewTyped[int](h.Client, "n/").List(h.Ctx, client.AtRevision(v.Rev()))
	if err != nil {
		require.ErrorIs(h.T, err, client.ErrCompacted)
		return false
	}
	var got []client.Item[int]
	for _, item := range v.All() {
		got = append(got, item)
	}
	if len(want) > 0 || len(got) > 0 {
		require.Equal(h.T, want, got, "at revision %d", v.Rev())
	}
	require.Equal(h.T, len(want), v.Len())
	return true
}

// item is one item of a cache of numbers.
func item(key string, n int, rev, created client.Revision) client.Item[int] {
	return client.Item[int]{Key: key, Value: n, Revision: rev, CreateRevision: created}
}

// mirror is what somebody knows who listens to events only.
type mirror struct {
	h      *harness
	items  map[string]client.Item[int]
	rev    client.Revision
	events int
	resync int

	resynced chan struct{} // has a value once a Resynced was taken
}

func newMirror(h *harness) *mirror {
	return &mirror{h: h, items: make(map[string]client.Item[int]), resynced: make(chan struct{}, 1)}
}

// take carries out an event, after it was checked against what is known.
func (m *mirror) take(ev cache.Event[int]) {
	m.h.T.Helper()
	require.GreaterOrEqual(m.h.T, ev.Rev, m.rev, "revisions grow")
	m.rev = ev.Rev
	if ev.Type == cache.Resynced {
		m.resync++
		select {
		case m.resynced <- struct{}{}:
		default:
		}
		last := ""
		for _, d := range ev.Diff {
			require.Less(m.h.T, last, d.Key, "in order, each key once")
			last = d.Key
			m.change(d)
		}
		return
	}
	m.events++
	m.change(ev)
}

func (m *mirror) change(ev cache.Event[int]) {
	m.h.T.Helper()
	old, had := m.items[ev.Key]
	require.Equal(m.h.T, had, ev.Type == cache.Modified || ev.Type == cache.Deleted, "%v %s", ev.Type, ev.Key)
	require.Equal(m.h.T, old, ev.Old)
	if ev.Type == cache.Deleted {
		delete(m.items, ev.Key)
		return
	}
	require.Equal(m.h.T, ev.Key, ev.New.Key)
	require.Greater(m.h.T, ev.New.Revision, old.Revision)
	m.items[ev.Key] = ev.New
}

// listen carries out events until one of the key named "end" comes.
func (m *mirror) listen(ca *cache.Cache[int]) error {
	for ev, err := range ca.Events(m.h.Ctx) {
		if err != nil {
			return err
		}
		m.take(ev)
		if _, ok := m.items["end"]; ok {
			return nil
		}
	}
	return nil
}

// start runs listen on a new goroutine, and returns when that has taken the cache's present state.
func (m *mirror) start(ca *cache.Cache[int]) <-chan error {
	m.h.T.Helper()
	done := make(chan error, 1)
	go func() { done <- m.listen(ca) }()
	conformance.Receive(m.h.Env, m.resynced)
	return done
}

// page returns req if it reads a range of keys, and nil otherwise.
func page(req any) *pb.RangeRequest {
	if r, ok := req.(*pb.RangeRequest); ok && len(r.RangeEnd) > 0 {
		return r
	}
	return nil
}
