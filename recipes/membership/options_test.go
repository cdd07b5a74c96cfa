package membership_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

// settle is long enough for all items to move.
const settle = 3 * time.Second

// combination is a drawn set of options. The zero value has none.
type combination struct {
	retry                        bool
	session, wait, trouble, even bool
	mixed                        bool // the first member lacks WithEvenAssignment
}

var generator = optiontest.Generator[combination]{
	"WithSession":        func(_ *rand.Rand, c *combination) { c.session = true },
	"WithWait":           func(_ *rand.Rand, c *combination) { c.wait = true },
	"WithRetry":          func(_ *rand.Rand, c *combination) { c.retry = true },
	"OnTrouble":          func(_ *rand.Rand, c *combination) { c.trouble = true },
	"WithEvenAssignment": func(r *rand.Rand, c *combination) { c.even, c.mixed = true, r.IntN(2) == 0 },
}

func TestOptionsInCombination(t *testing.T) {
	t.Parallel()
	generator.Complete(t, ".")
	optiontest.Run(t, testrun.Size[uint64](3, 8, 100), func(t *testing.T, c optiontest.Case) {
		var o combination
		t.Log(c.Callers, "callers:", generator.Draw(c.Rand, &o))
		require.Empty(t, violations(t, c, o, ""))
	})

}

// A defect makes the members behave as a wrong implementation would.
func TestOptionsCatchPlantedDefects(t *testing.T) {
	t.Parallel()
	for defect, want := range map[string]string{
		"a member ignores the others": "two owners", "a member never serves": "not served", "the mode is ignored": "uneven",
	} {
		c := optiontest.NewCase(2)
		c.Callers = 8
		require.Contains(t, fmt.Sprint(violations(t, c, combination{even: true}, defect)), want, defect)
	}
}

// group is one run in virtual time. It collects the failed assertions.
type group struct {
	optiontest.Case
	combination
	t       *testing.T
	defect  string
	member  *fixture.Member
	running sync.WaitGroup

	mu     sync.Mutex // protects the fields below
	found  []string
	last   map[string]*membership.Share // by item
	owners map[string]*caller           // by item, while the function of the last share runs
}

// caller is a process that joins the group and runs a partitioner.
type caller struct {
	id      string
	even    bool
	items   []string
	client  *client.Client
	session *client.Session
	stop    context.CancelFunc
	active  atomic.Bool
	told    atomic.Bool // of ErrModesDiffer
}

func (g *group) Errorf(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.found = append(g.found, fmt.Sprintf(format, args...))
}

// violations starts the callers at once, of which the last two have the same id. It then ends some, and
// deletes the keys of the others.
func violations(t *testing.T, c optiontest.Case, o combination, defect string) []string {
	g := &group{Case: c, combination: o, defect: defect, last: make(map[string]*membership.Share), owners: make(map[string]*caller)}
	bubble.Test(t, func(t *testing.T) {
		g.t, g.member = t, fixture.Start(t)
		clients := []*client.Client{g.member.Client(), g.member.Client(), g.member.Client()}
		items := make([]string, 16+g.IntN(32))
		for i := range items {
			items[i] = fmt.Sprint("shard-", i)
		}
		differ := g.IntN(4) == 0 && defect == ""
		callers := make([]*caller, g.Callers)
		for i := range callers {
			p := &caller{id: fmt.Sprint(min(i, g.Callers-2)), even: g.even && (i > 0 || !g.mixed), items: items, client: clients[g.IntN(3)]}
			if differ {
				p.items = items[g.IntN(3):]
			}
			callers[i] = p
			g.start(p)
		}
		g.check(callers, g.Callers-1, differ)

		twin := callers[g.Callers-2:][slices.IndexFunc(callers[g.Callers-2:], func(p *caller) bool { return p.active.Load() })]
		ended := append([]*caller{twin}, callers[:g.IntN(g.Callers-1)]...)
		for _, p := range ended {
			if g.session && g.IntN(2) == 0 {
				require.NoError(t, p.client.Revoke(t.Context(), p.session.ID()))
			} else {
				p.stop()
			}
		}
		want := g.Callers - 1 - len(ended)
		if g.wait {
			want++
		}
		g.check(callers, want, differ)
		_, err := clients[0].Delete(t.Context(), "team", client.Prefix())
		require.NoError(t, err)
		g.check(callers, want, differ)
		for _, p := range callers {
			p.stop()
		}
		g.running.Wait()
	})
	return g.found
}

func (g *group) options(p *caller) (opts []membership.Option) {
	if g.session {
		opts = append(opts, membership.WithSession(p.session))
	}
	if g.wait {
		opts = append(opts, membership.WithWait())
	}
	if p.even && g.defect != "the mode is ignored" {
		opts = append(opts, membership.WithEvenAssignment())
	}
	if g.retry {
		opts = append(opts, membership.WithRetry())
	}
	if g.trouble {
		opts = append(opts, membership.OnTrouble(func(err error) { p.told.CompareAndSwap(false, errors.Is(err, membership.ErrModesDiffer)) }))
	}
	return opts
}

func (g *group) start(p *caller) {
	ctx, stop := context.WithCancel(g.t.Context())
	session, err := p.client.NewSession(ctx)
	require.NoError(g.t, err)
	p.session, p.stop = session, stop
	name := "team"
	if g.defect == "a member ignores the others" && p.id == "0" {
		name = "team2"
	}
	g.running.Go(func() {
		m, err := membership.Join(ctx, p.client, name, p.id, 0, g.options(p)...)
		if ctx.Err() != nil || !g.wait && errors.Is(err, membership.ErrDuplicateID) || !assert.NoError(g, err) {
			return
		}
		p.active.Store(true)
		defer p.active.Store(false)
		err = membership.NewPartitioner(m, p.items).Run(ctx, func(ctx context.Context, s *membership.Share) error {
			if g.defect != "a member never serves" || p.id != "0" {
				g.serve(ctx, p, s)
			}
			return nil
		})
		replaced := g.wait && errors.Is(err, membership.ErrDuplicateID) // before it has noticed the end of its session
		assert.True(g, ctx.Err() != nil || session.Err() != nil || replaced, "Run has ended by itself: %v", err)
		_ = m.Leave(g.t.Context()) // it fails if the session has ended
	})
}

// serve checks that the previous owner has returned or lost its share, and that the token has grown. The function of a share
// whose session is revoked may be scheduled after that of the next one; then it must have lost its share.
func (g *group) serve(ctx context.Context, p *caller, s *membership.Share) {
	g.mu.Lock()
	before, running := g.last[s.Item()], g.owners[s.Item()] != nil
	if before != nil && s.Token() < before.Token() {
		g.mu.Unlock()
		_, err := s.Txn().Commit(g.t.Context())
		assert.Error(g, err, "%s has two owners", s.Item())
		return
	}
	g.last[s.Item()], g.owners[s.Item()] = s, p
	g.mu.Unlock()
	if running {
		_, err := before.Txn().Commit(g.t.Context())
		assert.Error(g, err, "%s has two owners", s.Item())
	}
	if before != nil {
		assert.Greater(g, s.Token(), before.Token())
	}
	<-ctx.Done()
	g.member.Elapse(10 * time.Millisecond) // the next owner must wait for this
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.last[s.Item()] == s {
		delete(g.owners, s.Item())
	}
}

// check waits until the group is idle, and checks progress, evenness and the reports of mixed modes.
func (g *group) check(callers []*caller, members int, itemsDiffer bool) {
	g.member.Elapse(settle)
	active := slices.DeleteFunc(slices.Clone(callers), func(p *caller) bool { return !p.active.Load() })
	if !assert.Len(g, active, members, "members") || members == 0 {
		return
	}
	g.mu.Lock()
	owners := maps.Clone(g.owners)
	g.mu.Unlock()
	evens, loads := 0, make([]int, len(active))
	for i, p := range active {
		for _, item := range p.items {
			assert.True(g, slices.Contains(active, owners[item]), "%s is not served", item)
			if owners[item] == p {
				loads[i]++
			}
		}
		if p.even {
			evens++
		}
	}
	if evens == members && !itemsDiffer {
		assert.LessOrEqual(g, slices.Max(loads)-slices.Min(loads), 1, "uneven: %v", loads)
	}
	for _, p := range active {
		if g.trouble && 0 < evens && evens < members {
			assert.True(g, p.told.Load(), "%s is not told that modes differ", p.id)
		} else if !g.mixed {
			assert.False(g, p.told.Load(), "%s is told that modes differ", p.id)
		}
	}
}
