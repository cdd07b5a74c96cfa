package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// caught runs fn and returns the violation in it, nil if there is none.
func caught(fn func()) (v *Violation) {
	defer func() {
		if p := recover(); p != nil {
			err, ok := p.(error)
			if !ok || !errors.As(err, &v) {
				panic(p)
			}
		}
	}()
	fn()
	return nil
}

// bench is a quiet cluster that was just started, and an oracle with one key: "k" was "a" at revision 2, "b" at 3, gone
// at 4.
func bench(t *testing.T) (*sim, *member) {
	s := &sim{Options: drawTimed(1), load: true}
	s.rng = newRand(1)
	s.boot()
	t.Cleanup(s.close)
	for _, v := range []*state.Version{
		state.NewVersion(state.Fields{Key: "k", Value: []byte("a"), Create: 2, Mod: 2, Count: 1}),
		state.NewVersion(state.Fields{Key: "k", Value: []byte("b"), Create: 2, Mod: 3, Count: 2}),
		state.NewVersion(state.Fields{Key: "k", Mod: 4, Deleted: true}),
	} {
		s.oracle.events = append(s.oracle.events, state.Event{Version: v})
		s.oracle.keys["k"] = append(s.oracle.keys["k"], v)
	}
	s.oracle.entries = []entry{{term: 2, revision: 2}, {term: 2, revision: 3}, {term: 4, revision: 4}}
	return s, s.nodes[0]
}

// TestOracles hands each oracle a good and a bad case made by hand.
func TestOracles(t *testing.T) {
	type act = func(s *sim, n *member)
	for name, c := range map[string]struct {
		oracle    string
		good, bad act
	}{
		"two leaders": {"leader",
			func(s *sim, n *member) { s.oracle.leads(2, n); s.oracle.leads(2, n); s.oracle.leads(3, s.nodes[1]) },
			func(s *sim, n *member) { s.oracle.leads(2, n); s.oracle.leads(2, s.nodes[1]) }},
		"elected twice": {"leader",
			func(s *sim, n *member) { s.oracle.elected(n, replica.Status{Term: 5, LastIndex: 4}) },
			func(s *sim, n *member) {
				s.oracle.elected(n, replica.Status{Term: 5, LastIndex: 4})
				s.oracle.elected(n, replica.Status{Term: 5, LastIndex: 4})
			}},
		"incomplete leader": {"leader",
			func(s *sim, n *member) { s.oracle.elected(n, replica.Status{Term: 4, LastIndex: 3}) },
			func(s *sim, n *member) { s.oracle.elected(n, replica.Status{Term: 5, LastIndex: 3}) }},
		"other entry": {"log",
			func(s *sim, n *member) { s.oracle.applying(n, replica.Entry{Index: 5, Term: 4}, nil) },
			func(s *sim, n *member) { s.oracle.applying(n, replica.Entry{Index: 4, Term: 3}, nil) }},
		"gap": {"log",
			func(*sim, *member) {},
			func(s *sim, n *member) { s.oracle.applying(n, replica.Entry{Index: 6, Term: 4}, nil) }},
		"revision": {"state",
			func(*sim, *member) {},
			func(s *sim, n *member) { s.oracle.applied(n, replica.Entry{Index: 4, Term: 4}) }},
		"digest": {"state",
			func(s *sim, n *member) { s.oracle.compareDigest(n) },
			func(s *sim, n *member) { s.oracle.digests[bootIndex] = [32]byte{1}; s.oracle.compareDigest(n) }},
		"twice": {"ack",
			func(s *sim, _ *member) { s.oracle.written(value("x", "v1")) },
			func(s *sim, _ *member) { s.oracle.written(value("x", "v1")); s.oracle.written(value("y", "v1")) }},
		"refused, then applied": {"ack",
			func(s *sim, _ *member) { s.oracle.wrote("v1", notApplied) },
			func(s *sim, _ *member) { s.oracle.wrote("v1", notApplied); s.oracle.written(value("x", "v1")) }},
		"applied, then refused": {"ack",
			func(s *sim, _ *member) { s.oracle.written(value("x", "v1")); s.oracle.wrote("v1", unknown) },
			func(s *sim, _ *member) { s.oracle.written(value("x", "v1")); s.oracle.wrote("v1", notApplied) }},
		"acknowledged and lost": {"ack",
			func(s *sim, _ *member) {
				s.oracle.wrote("v1", applied)
				s.oracle.written(value("x", "v1"))
				s.oracle.finish()
			},
			func(s *sim, _ *member) { s.oracle.wrote("v1", applied); s.oracle.finish() }},
		"stale answer": {"read",
			func(s *sim, n *member) { s.oracle.answered(n, "k", 2, s.oracle.keys["k"][0]) },
			func(s *sim, n *member) { s.oracle.answered(n, "k", 3, s.oracle.keys["k"][0]) }},
		"ghost": {"read",
			func(s *sim, n *member) { s.oracle.answered(n, "k", 4, nil) },
			func(s *sim, n *member) { s.oracle.answered(n, "k", 4, s.oracle.keys["k"][1]) }},
		"read below its floor": {"read",
			func(s *sim, n *member) { s.oracle.read(n, 1, 1) },
			func(s *sim, n *member) { s.oracle.read(n, 1, 2) }},
		"lock without a key": {"lock",
			func(s *sim, _ *member) { s.oracle.locked(1, "k", 2, 3) },
			func(s *sim, _ *member) { s.oracle.locked(1, "k", 2, 4) }},
		"lock behind another": {"lock",
			func(s *sim, _ *member) { lockKeys(s); s.oracle.locked(1, "lock/1", 2, 9) },
			func(s *sim, _ *member) { lockKeys(s); s.oracle.locked(1, "lock/2", 5, 9) }},
		"tokens fall": {"lock",
			func(s *sim, _ *member) {
				s.oracle.locks = []acquisition{{1, 7, 9}, {2, 5, 8}}
				s.oracle.finish()
			},
			func(s *sim, _ *member) {
				s.oracle.locks = []acquisition{{1, 7, 8}, {2, 5, 9}}
				s.oracle.finish()
			}},
		"guarded writes fall": {"lock",
			func(s *sim, _ *member) {
				s.oracle.written(value(resourceKey, "5"))
				s.oracle.written(value(resourceKey, "5"))
			},
			func(s *sim, _ *member) {
				s.oracle.written(value(resourceKey, "5"))
				s.oracle.written(value(resourceKey, "4"))
			}},
	} {
		t.Run(name, func(t *testing.T) {
			s, n := bench(t)
			require.Nil(t, caught(func() { c.good(s, n) }))
			s, n = bench(t)
			v := caught(func() { c.bad(s, n) })
			require.NotNil(t, v)
			require.Equal(t, c.oracle, v.Oracle)
		})
	}
}

func value(key, v string) *state.Version {
	return state.NewVersion(state.Fields{Key: key, Value: []byte(v), Create: 9, Mod: 9, Count: 1})
}

func lockKeys(s *sim) {
	for key, create := range map[string]int64{"lock/1": 2, "lock/2": 5} {
		s.oracle.keys[key] = []*state.Version{state.NewVersion(state.Fields{Key: key, Create: create, Mod: create, Count: 1})}
	}
}

// TestHistoryOracle hands porcupine's model histories that can and that can not be.
func TestHistoryOracle(t *testing.T) {
	put := func(v string, call, ret time.Duration) *operation {
		return &operation{kind: opPut, key: "k", value: v, call: call, ret: ret, known: true}
	}
	get := func(v string, call, ret time.Duration) *operation {
		return &operation{kind: opGet, key: "k", got: v, found: v != "", call: call, ret: ret, known: true}
	}
	swap := func(old, v string, held bool, call, ret time.Duration) *operation {
		return &operation{kind: opSwap, key: "k", old: old, value: v, found: held, call: call, ret: ret, known: true}
	}
	lostPut := put("b", 3, never)
	lostPut.known = false
	for name, c := range map[string]struct {
		ops  []*operation
		good bool
	}{
		"in order":          {[]*operation{put("a", 1, 2), get("a", 3, 4)}, true},
		"stale":             {[]*operation{put("a", 1, 2), put("b", 3, 4), get("a", 5, 6)}, false},
		"concurrent":        {[]*operation{put("a", 1, 2), put("b", 3, 6), get("a", 4, 5)}, true},
		"back and forth":    {[]*operation{put("a", 1, 2), put("b", 3, 9), get("b", 4, 5), get("a", 6, 7)}, false},
		"swap on the wrong": {[]*operation{put("a", 1, 2), swap("b", "c", true, 3, 4)}, false},
		"swap refused":      {[]*operation{put("a", 1, 2), swap("a", "c", false, 3, 4)}, false},
		"swap":              {[]*operation{put("a", 1, 2), swap("a", "c", true, 3, 4), get("c", 5, 6)}, true},
		"uncertain, seen":   {[]*operation{put("a", 1, 2), lostPut, get("a", 4, 5), get("b", 6, 7)}, true},
		"uncertain, unseen": {[]*operation{put("a", 1, 2), lostPut, get("b", 4, 5), get("a", 6, 7)}, false},
		"deleted": {[]*operation{
			put("a", 1, 2), {kind: opDelete, key: "k", call: 3, ret: 4, known: true}, get("a", 5, 6),
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := bench(t)
			s.history = c.ops
			s.oracle.values["b"] = 1
			v := caught(s.checkHistory)
			require.Equal(t, c.good, v == nil)
			require.Zero(t, s.counts.Undecided)
		})
	}
}

func TestALongSearchIsUndecided(t *testing.T) {
	var ops []porcupine.Operation
	for i := range int64(5) {
		ops = append(ops, porcupine.Operation{Input: &operation{kind: opPut, key: "k", value: "a"}, Call: 2 * i, Return: 2*i + 1})
	}
	require.Equal(t, porcupine.Ok, linearize(ops, 5))
	require.Equal(t, porcupine.Unknown, linearize(ops, 4))
	unwritten := porcupine.Operation{Input: &operation{kind: opGet, key: "other", got: "a", found: true}, Return: 1}
	require.Equal(t, porcupine.Illegal, linearize(append(ops, unwritten), 4), "the other keys are still checked")
}
