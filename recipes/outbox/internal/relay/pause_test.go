package relay

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const (
	// statementTime is how long a poll or an insert takes.
	statementTime = 150 * time.Microsecond
	fastCommit    = 400 * time.Microsecond
	slowCommit    = 10 * time.Millisecond
)

const settledHome = "token place"

// polledTable is a Table with at most one row, and a writer in the relay's process.
type polledTable struct {
	Table // nil: a relay calls no other method while its home is right

	member *fixture.Member
	added  wakeup.Signal
	found  chan time.Time // takes the end of the first poll after a commit
	polls  atomic.Int64

	row    atomic.Pointer[table.Row]
	unseen atomic.Bool
}

// startRelay returns the table of a relay that has become idle.
func startRelay(t *testing.T) *polledTable {
	p := &polledTable{member: fixture.Start(t), added: wakeup.New(), found: make(chan time.Time, 1)}
	c := p.member.Client()
	_, err := c.Put(t.Context(), layout.OutboxHome(layout.OutboxReceipt("mail", "database")), []byte(settledHome))
	require.NoError(t, err)
	conf := Config{
		Client:      c,
		Destination: "mail",
		Table:       p,
		Stage:       func(*client.Tx, []byte) error { return nil },
		Added:       p.added,
		Subject:     (&report.Recipe{Name: hooks.Outbox}).For(c, "mail"),
	}
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, Run(t.Context(), conf)) })
	t.Cleanup(running.Wait)
	p.member.Elapse(time.Second)
	return p
}

func (p *polledTable) Poll(context.Context) (table.Origin, error) {
	p.polls.Add(1)
	p.member.Elapse(statementTime)
	if p.row.Load() == nil {
		return table.Origin{}, nil
	}
	if p.unseen.Swap(false) {
		p.found <- time.Now()
	}
	return table.Origin{Source: "database", Place: "place", Home: settledHome}, nil
}

func (p *polledTable) Oldest(context.Context, string, int, int) ([]table.Row, error) {
	if row := p.row.Load(); row != nil {
		return []table.Row{*row}, nil
	}
	return nil, nil
}

func (p *polledTable) Delete(_ context.Context, ids []string) error {
	if row := p.row.Load(); row != nil && slices.Contains(ids, row.ID) {
		p.row.Store(nil)
	}
	return nil
}

func (p *polledTable) Refuse(context.Context, string, string) error { return nil }

func (p *polledTable) insert() {
	p.member.Elapse(statementTime)
	p.added.Notify()
}

// transact is commit, followed by an idle second.
func (p *polledTable) transact(inserts int, commit time.Duration) time.Duration {
	delay := p.commit(inserts, commit)
	p.member.Elapse(time.Second)
	return delay
}

// commit commits a transaction, and returns the time from the end of the commit to the poll that finds it.
func (p *polledTable) commit(inserts int, commit time.Duration) time.Duration {
	for range inserts {
		p.insert()
	}
	p.member.Elapse(commit)
	committed := time.Now()
	p.unseen.Store(true)
	p.row.Store(&table.Row{ID: rand.Text()})
	found := <-p.found
	return found.Sub(committed)
}

func (p *polledTable) pollsDuring(f func()) int {
	before := p.polls.Load()
	f()
	return int(p.polls.Load() - before)
}

func TestRelayFindsACommitOfItsProcessSoon(t *testing.T) {
	for name, test := range map[string]struct {
		inserts          int
		commit, delayMax time.Duration
	}{
		"fast disk":        {1, fastCommit, statementTime},
		"several inserts":  {2, fastCommit, statementTime},
		"slow disk":        {1, 2 * time.Millisecond, time.Millisecond + statementTime},
		"slower disk":      {1, 5 * time.Millisecond, 8*time.Millisecond + statementTime},
		"long transaction": {1000, fastCommit, 4*time.Millisecond + statementTime},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := startRelay(t)
				for range 20 {
					require.LessOrEqual(t, p.transact(test.inserts, test.commit), test.delayMax)
				}
			})
		})
	}
}

func TestInsertsWithoutACommitDoNotKeepARelayPolling(t *testing.T) {
	for _, gap := range []time.Duration{0, time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond} {
		t.Run(gap.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := startRelay(t)
				began := time.Now()
				polls := p.pollsDuring(func() {
					for range 1000 {
						p.insert()
						time.Sleep(gap)
					}
				})
				shortestPause := idlePauses.Min / 2
				require.LessOrEqual(t, polls, len(commitPauses)+int(time.Since(began)/shortestPause))

				p.transact(1, fastCommit)
				require.LessOrEqual(t, p.transact(2, fastCommit), statementTime, "after the next commit")
			})
		})
	}
}

func TestSlowTransactionsGetNoPromptPolls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const transactions = 100
		p := startRelay(t)
		p.transact(1, slowCommit)
		require.LessOrEqual(t, p.transact(1, fastCommit), statementTime, "after one slow commit")

		polls := p.pollsDuring(func() {
			for range transactions {
				p.commit(1, slowCommit)
				p.member.Elapse(time.Millisecond)
			}
		})
		require.Less(t, polls, 5*transactions)

		p.transact(1, fastCommit)
		require.LessOrEqual(t, p.transact(1, fastCommit), statementTime, "after a prompt commit")
	})
}

func TestIdleRelayPollsFourToEightTimesASecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := startRelay(t)
		p.insert() // and roll back
		time.Sleep(time.Second)
		polls := p.pollsDuring(func() { time.Sleep(time.Minute) })
		require.GreaterOrEqual(t, polls, 4*60)
		require.LessOrEqual(t, polls, 8*60)
	})
}
