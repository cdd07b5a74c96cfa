//go:build integration

package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The tour's verdict is worth something only if it can be bad.
func TestJudge(t *testing.T) {
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	good := func() (int, []entry, []tenure) {
		return 3, []entry{{"ann", 5, at(1)}, {"ann", 5, at(2)}, {"bob", 9, at(4)}},
			[]tenure{{"ann", 5, at(0), at(3), 2, true}, {"bob", 9, at(3), at(5), 1, true}}
	}
	tests := []struct {
		name   string
		change func(value *int, journal []entry, held []tenure)
		want   [3]int // faults of each check
	}{
		{"all is well", func(*int, []entry, []tenure) {}, [3]int{0, 0, 0}},
		{"a write is missing", func(value *int, _ []entry, _ []tenure) { *value = 2 }, [3]int{1, 0, 0}},
		{"a write that nobody was told of", func(_ *int, _ []entry, held []tenure) { held[0].writes = 1 }, [3]int{2, 0, 0}},
		{"a smaller token", func(_ *int, j []entry, _ []tenure) { j[2].token = 4 }, [3]int{0, 1, 0}},
		{"one token, two workers", func(_ *int, j []entry, _ []tenure) { j[1].worker = "bob" }, [3]int{0, 1, 0}},
		{"two holders at a time", func(_ *int, _ []entry, held []tenure) { held[1].from = at(2) }, [3]int{0, 0, 1}},
		{"two holders with one token", func(_ *int, _ []entry, held []tenure) { held[1].token = 5 }, [3]int{0, 0, 1}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			value, journal, held := good()
			tt.change(&value, journal, held)
			var faults [3]int
			for i, c := range judge(value, journal, held) {
				faults[i] = len(c.faults)
			}
			require.Equal(t, tt.want, faults)
		})
	}
}

func TestJudgeWantsSomethingToJudge(t *testing.T) {
	require.NotEmpty(t, judge(0, nil, nil)[0].faults)
}

func goodRun() observed {
	at := time.UnixMilli
	records := map[string]string{recordKey(5): "ann", recordKey(9): "bob"}
	return observed{
		value:     2,
		journal:   []entry{{"ann", 5, at(1)}, {"bob", 9, at(4)}},
		held:      []tenure{{"ann", 5, at(0), at(3), 1, true}, {"bob", 9, at(3), at(5), 1, true}},
		plans:     []entry{{worker: "ann", token: 2}, {worker: "ann", token: 2}, {worker: "bob", token: 7}},
		submitted: []invoice{{0}, {1}},
		booked:    []invoice{{1}, {0}},
		placed:    []order{{"a", 0}, {"a", 1}, {"b", 2}},
		shipped:   []order{{"b", 2}, {"a", 0}, {"a", 1}},
		rounds:    [][]passage{{{"ann", at(0), at(2), at(3), at(6)}, {"bob", at(1), at(2), at(5), at(6)}}},
		records:   map[string]map[string]string{"red": records, "green": maps.Clone(records)},
	}
}

// Each fault fails one check, which the output and the error name. A check without such a fault fails the test.
func TestEveryCheckCanFail(t *testing.T) {
	type faults map[string]func(*observed)
	tests := map[string]faults{
		"No write was lost": {"lost write": func(o *observed) { o.value-- }},
		"Tokens only grew":  {"stale token": func(o *observed) { slices.Reverse(o.journal) }},
		"Nobody overlapped": {"two holders": func(o *observed) { o.held[1].from = o.held[0].from }},
		"One scheduler at a time": {
			"past term":    func(o *observed) { o.plans = append(o.plans, o.plans[0]) },
			"shared term":  func(o *observed) { o.plans[1].worker = "bob" },
			"no successor": func(o *observed) { o.plans = o.plans[:2] },
		},
		"Every job committed once": {
			"lost job":     func(o *observed) { o.booked = o.booked[1:] },
			"repeated job": func(o *observed) { o.booked = append(o.booked, o.booked[0]) },
			"unknown job":  func(o *observed) { o.booked = append(o.booked, invoice{9}) },
		},
		"Every message committed once, in its key's order": {
			"lost message":     func(o *observed) { o.shipped = o.shipped[1:] },
			"repeated message": func(o *observed) { o.shipped = append(o.shipped, o.shipped[0]) },
			"wrong order":      func(o *observed) { slices.Reverse(o.shipped) },
		},
		"Nobody started or left early": {
			"early start": func(o *observed) { o.rounds[0][0].started = time.UnixMilli(0) },
			"early leave": func(o *observed) { o.rounds[0][0].left = time.UnixMilli(4) },
		},
		"Every member has every record": {
			"lost record":  func(o *observed) { delete(o.records["green"], recordKey(9)) },
			"wrong record": func(o *observed) { o.records["red"][recordKey(5)] = "bob" },
		},
	}
	checks := judgeAll(goodRun())
	require.NoError(t, newNarrator(io.Discard).report(checks))
	require.Len(t, checks, len(tests))
	for _, c := range checks {
		require.NotEmpty(t, tests[c.name], c.name)
		for name, plant := range tests[c.name] {
			t.Run(name, func(t *testing.T) {
				o := goodRun()
				plant(&o)
				var out strings.Builder
				err := newNarrator(&out).report(judgeAll(o))
				require.EqualError(t, err, fmt.Sprintf("the %s check %q failed", c.subject, c.name))
				require.Regexp(t, "FAILED +"+c.subject+" +"+c.name, out.String())
			})
		}
	}
}

func TestIdleRecipesFail(t *testing.T) {
	err := newNarrator(io.Discard).report(judgeAll(observed{}))
	for _, subject := range []string{"lock", "election", "queue", "topic", "barrier", "cluster"} {
		require.ErrorContains(t, err, "the "+subject+" check")
	}
}
