package election_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

// termsMax bounds the terms of one case.
const termsMax = 6

// candidate is one process with its options.
type candidate struct {
	name  string // of the election, if it is not "job"
	value string
	opts  []election.Option

	ownSession, identified, preempts, sick bool
	priority                               int

	election *election.Election[string]
	term     *election.Leadership[string]
}

var options = optiontest.Generator[candidate]{
	"WithSession": func(_ *rand.Rand, c *candidate) { c.ownSession = true },
	"WithCodec":   func(_ *rand.Rand, c *candidate) { c.opts = append(c.opts, election.WithCodec(client.JSON[string]())) },
	"WithIdentity": func(_ *rand.Rand, c *candidate) {
		c.opts, c.identified = append(c.opts, election.WithIdentity(c.value)), true
	},
	"WithPriority": func(r *rand.Rand, c *candidate) {
		c.priority = r.IntN(5) - 1
		c.opts = append(c.opts, election.WithPriority(c.priority))
	},
	"WithPreempt": func(_ *rand.Rand, c *candidate) { c.opts, c.preempts = append(c.opts, election.WithPreempt()), true },
	"WithHealth": func(r *rand.Rand, c *candidate) {
		var result error
		if c.sick = c.value != "0" && r.IntN(3) == 0; c.sick {
			result = errors.New("sick")
		}
		c.opts = append(c.opts, election.WithHealth(func(context.Context) error { return result }, optiontest.OrExtreme(r, time.Hour)))
	},
}

// Guarantee of recipes/election: No needless wait.
func TestOptionsInCombination(t *testing.T) {
	t.Parallel()
	options.Complete(t, ".")
	optiontest.Run(t, testrun.Size[uint64](4, 16, 400), func(t *testing.T, c optiontest.Case) {
		bubble.Test(t, func(t *testing.T) { require.NoError(t, newWorld(t, c).check()) })
	})

}

// Each defect makes a candidate differ from what the checks assume.
func TestOptionsInCombinationFindsDefects(t *testing.T) {
	for want, plant := range map[error]func(last *candidate){
		errWrongLeader:  func(last *candidate) { last.priority, last.preempts = 9, false },
		errNotPreempted: func(last *candidate) { last.priority, last.preempts = 9, true },
		errTwoLeaders:   func(last *candidate) { last.name = "another" },
	} {
		t.Run(want.Error(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t, optiontest.NewCase(2))
				last := &candidate{value: "2"}
				w.candidates = []*candidate{{value: "0"}, {value: "1", priority: 1, opts: []election.Option{election.WithPriority(1)}}, last}
				w.draw = func(int) int { return 0 }
				plant(last)
				if errors.Is(want, errNotPreempted) {
					w.patience = 100 * time.Millisecond
				}
				require.ErrorIs(t, w.check(), want)
			})
		})
	}
}

var (
	errTwoLeaders   = errors.New("a candidate was elected during another term")
	errWrongLeader  = errors.New("the wrong candidate leads")
	errNotPreempted = errors.New("the leader was not preempted")
	errVacant       = errors.New("no candidate was elected")
)

// world is one case. Its fields belong to the test's goroutine.
type world struct {
	t          *testing.T
	cluster    *servertest.Cluster
	ctx        context.Context
	shared     *client.Client // of the candidates with their own session
	draw       func(n int) int
	patience   time.Duration
	candidates []*candidate

	campaigns sync.WaitGroup
	elected   chan *candidate
	waiting   []*candidate
}

func newWorld(t *testing.T, c optiontest.Case) *world {
	w := &world{t: t, cluster: servertest.One(t), draw: c.IntN, patience: time.Minute, elected: make(chan *candidate, c.Callers+termsMax)}
	w.shared = w.newClient()
	for i := range c.Callers {
		p := &candidate{value: strconv.Itoa(i)}
		options.Draw(c.Rand, p)
		w.candidates = append(w.candidates, p)
	}
	return w
}

func (w *world) newClient() *client.Client {
	c := fixture.NewClient(w.t, w.cluster.Endpoints(), client.Config{Namespace: w.t.Name() + "/", SessionTTL: time.Minute})
	w.t.Cleanup(func() { require.NoError(w.t, c.Close()) })
	return c
}

// start starts the candidate's process.
func (w *world) start(p *candidate) {
	c, opts := w.shared, slices.Clip(p.opts)
	if p.ownSession {
		s, err := c.NewSession(w.ctx)
		require.NoError(w.t, err)
		opts = append(opts, election.WithSession(s))
	} else {
		c = w.newClient()
	}
	if p.election = election.New[string](c, cmp.Or(p.name, "job"), opts...); !p.sick {
		w.waiting = append(w.waiting, p)
	}
	w.campaigns.Go(func() {
		l, err := p.election.Campaign(w.ctx, p.value)
		if p.term = l; err == nil {
			w.elected <- p
			_, _ = w.shared.Put(w.ctx, "elected", nil) // wakes awaitLine; it fails when the case is over
		} else if w.ctx.Err() == nil {
			w.t.Error(err)
		}
	})
}

// check lets the first candidate lead and the others join together, and then ends one term after the other. It returns
// the first violation of a guarantee.
func (w *world) check() error {
	var cancel context.CancelFunc
	w.ctx, cancel = context.WithTimeout(w.t.Context(), 5*time.Minute)
	defer w.campaigns.Wait()
	defer cancel()
	w.start(w.candidates[0])
	var last *election.Leadership[string]
	var due *candidate // who must lead next, whatever the priorities
	named := false
	for n := 0; n < termsMax && len(w.waiting) > 0; n++ {
		leader, err := w.awaitLeader(due)
		if err != nil {
			return err
		}
		if last != nil {
			<-last.Context().Done() // after a restart, the predecessor learns of it late
			require.Greater(w.t, leader.term.Term(), last.Term())
		}
		if last = leader.term; n == 0 {
			for _, p := range w.candidates[1:] {
				w.start(p)
			}
		}
		line, err := w.awaitLine()
		if err != nil {
			return err
		}
		if err := w.checkTerm(leader, named); err != nil {
			return err
		}
		due, named = w.endTerm(leader, line)
	}
	return nil
}

func (w *world) awaitLeader(due *candidate) (*candidate, error) {
	select {
	case p := <-w.elected:
		outranked := slices.ContainsFunc(w.waiting, func(o *candidate) bool { return o.priority > p.priority })
		if p.sick || due != nil && p != due || due == nil && outranked {
			return nil, fmt.Errorf("%w: %s", errWrongLeader, p.value)
		}
		w.waiting = slices.DeleteFunc(w.waiting, func(o *candidate) bool { return o == p })
		return p, nil
	case <-w.ctx.Done():
		return nil, errVacant
	}
}

// awaitLine returns the queue once the leader and all healthy waiters are in it.
func (w *world) awaitLine() ([]election.Candidate, error) {
	for _, err := range follow.Changes(w.ctx, w.shared, follow.Config{Range: client.Prefix()}) {
		if err != nil {
			return nil, err
		}
		if len(w.elected) > 0 {
			break
		}
		if line, err := election.New[string](w.shared, "job").Candidates(w.ctx); err != nil || len(line) == len(w.waiting)+1 {
			return line, err
		}
	}
	return nil, errTwoLeaders
}

func (w *world) checkTerm(leader *candidate, named bool) error {
	now, err := leader.election.Leader(w.ctx)
	if err != nil || now.Value != leader.value || now.Term != leader.term.Term() {
		return errors.Join(errTwoLeaders, err)
	}
	for _, p := range w.candidates {
		if p.election != nil && (p.election.IsLeader(w.ctx) == nil) != (p == leader) {
			return fmt.Errorf("%w: IsLeader of %s is wrong", errTwoLeaders, p.value)
		}
	}
	if named || !slices.ContainsFunc(w.waiting, func(o *candidate) bool { return o.preempts && o.priority > leader.priority }) {
		require.Empty(w.t, leader.term.StepDownRequested())
		return nil
	}
	select {
	case why := <-leader.term.StepDownRequested():
		require.ErrorIs(w.t, why, election.ErrPreempted)
		return nil
	case <-time.After(w.patience):
		return errNotPreempted
	}
}

// endTerm resigns, hands over or restarts. It returns who must lead next, if that is not a matter of priority.
func (w *world) endTerm(leader *candidate, line []election.Candidate) (due *candidate, named bool) {
	switch way := w.draw(3); {
	case way == 1 && leader.identified:
		w.start(leader)
		return leader, false
	case way == 2 && len(line) > 1:
		heir := line[1+w.draw(len(line)-1)]
		require.NoError(w.t, leader.term.HandOver(w.ctx, heir.ID))
		return w.waiting[slices.IndexFunc(w.waiting, func(p *candidate) bool {
			return string(heir.Proposal) == p.value || string(heir.Proposal) == strconv.Quote(p.value)
		})], true
	}
	require.NoError(w.t, leader.term.Resign(w.ctx))
	return nil, false
}
