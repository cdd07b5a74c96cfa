package rows

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// electionSubject is the value of the candidate under test.
const electionSubject = "subject"

type electionTerm = election.Leadership[string]

func electionOf(c *client.Client, opts ...election.Option) *election.Election[string] {
	return election.New[string](c, sweep.Name, opts...)
}

// electionTrial is a trial with the terms that it must end.
type electionTrial struct {
	*sweep.Trial
	subject, other *electionTerm
}

func electionRows() []sweep.Row {
	return []sweep.Row{
		electionCampaignRow("", nil),
		electionCampaignRow("/waiting", func(t *electionTrial) func() { return t.peer().leave }),
		electionCampaignRow("/yielding", func(t *electionTrial) func() {
			leave := t.peer().leave
			return func() { t.waiter(election.WithPriority(1)); leave() }
		}),
		electionCampaignRow("/restart", func(t *electionTrial) func() {
			t.peer(election.WithIdentity("me"))
			return func() {}
		}, election.WithIdentity("me")),
		electionRow("Election.Run", func(t *electionTrial, op *sweep.Op) {
			var runs atomic.Int32
			op.Call = func(ctx context.Context) error {
				return electionOf(t.Client).Run(ctx, electionSubject, func(context.Context, *electionTerm) error {
					runs.Add(1)
					return election.ErrStop
				})
			}
			op.Effects = func() int { return int(runs.Load()) }
		}),
		electionRow("Leadership.Proclaim", func(t *electionTrial, op *sweep.Op) {
			t.lead()
			op.Call = func(ctx context.Context) error { return t.subject.Proclaim(ctx, "new") }
			op.Repeat = op.Call
			op.Effects = func() int { return t.candidates("new") }
		}),
		electionRow("Leadership.Resign", func(t *electionTrial, op *sweep.Op) {
			t.lead()
			op.Call, op.Repeat = t.subject.Resign, t.subject.Resign
			op.Effects = func() int { return 1 - t.candidates(electionSubject) }
		}),
		electionRow("Leadership.HandOver", func(t *electionTrial, op *sweep.Op) {
			t.lead()
			t.waiter(election.WithIdentity("next"))
			op.Call = func(ctx context.Context) error { return t.subject.HandOver(ctx, "next") }
			op.Repeat = t.subject.Resign
			op.Effects = func() int { return 1 - t.candidates(electionSubject) }
		}),
		electionRequestRow("RequestStepDown", func(ctx context.Context, e *election.Election[string]) error {
			return e.RequestStepDown(ctx, "please")
		}),
		electionRequestRow("RequestHandOver", func(ctx context.Context, e *election.Election[string]) error {
			return e.RequestHandOver(ctx, "next", "please")
		}),
	}
}

// electionRow fills in what all rows share, and lets finish add Call and Effects.
func electionRow(name string, finish func(*electionTrial, *sweep.Op)) sweep.Row {
	return sweep.Row{Name: "election." + name, OwnsChildren: true, Setup: func(trial *sweep.Trial) sweep.Op {
		t := &electionTrial{Trial: trial}
		op := sweep.Op{Resolves: true, Interfere: func() { t.waiter() }, Works: t.works}
		finish(t, &op)
		return op
	}}
}

// electionCampaignRow campaigns. obstacle prepares what is in the way, and returns how that ends.
func electionCampaignRow(situation string, obstacle func(*electionTrial) func(), opts ...election.Option) sweep.Row {
	return electionRow("Election.Campaign"+situation, func(t *electionTrial, op *sweep.Op) {
		e, begin := electionOf(t.Client, opts...), func() {}
		if obstacle != nil {
			begin = lockLater(t.Trial, obstacle(t))
		}
		op.Call = func(ctx context.Context) (err error) {
			begin()
			t.subject, err = e.Campaign(ctx, electionSubject)
			return err
		}
		op.Acquires = true
		op.Effects = func() int { return t.candidates(electionSubject) }
	})
}

// electionRequestRow asks another process's leader, which complies. The effect is that it receives the request.
func electionRequestRow(name string, call func(context.Context, *election.Election[string]) error) sweep.Row {
	return electionRow("Election."+name, func(t *electionTrial, op *sweep.Op) {
		leader := t.peer()
		t.waiter(election.WithIdentity("next"))
		var asked atomic.Int32
		t.Go(func() {
			select {
			case <-leader.term.StepDownRequested(): //nolint:errcheck // a request, whose type is also an error
				asked.Add(1)
				leader.leave()
			case <-t.Ctx.Done():
			}
		})
		op.Call = func(ctx context.Context) error { return call(ctx, electionOf(t.Client)) }
		op.Recreate = t.deleteElection
		op.Effects = func() int { return sweep.Count(asked.Load() > 0 || t.candidates("peer") == 0) }
	})
}

// deleteElection is DeleteAll for an election whose leader may be resigning. DeleteAll lists the keys first, and so would miss
// the successor that the leader names meanwhile.
func (t *electionTrial) deleteElection() {
	txn := t.Other.Txn().Then(client.OpDelete(sweep.Name + ".next"))
	for _, dir := range []string{"/", ".prio/", ".req/"} {
		txn.Then(client.OpDelete(sweep.Name+dir, client.Prefix()))
	}
	_, err := txn.Commit(t.Ctx)
	require.NoError(t, err)
}

func (t *electionTrial) lead() {
	var err error
	t.subject, err = electionOf(t.Client).Campaign(t.Ctx, electionSubject)
	require.NoError(t, err)
}

// electionPeer is a leader in another process.
type electionPeer struct {
	term  *electionTerm
	leave func()
}

// peer elects another process, which resigns at the latest when the object is used again.
func (t *electionTrial) peer(opts ...election.Option) electionPeer {
	l, err := electionOf(t.NewClient(), opts...).Campaign(t.Ctx, "peer")
	require.NoError(t, err)
	t.other = l
	return electionPeer{term: l, leave: func() { _ = l.Resign(t.Ctx) }} // the fault may have ended it
}

// waiter lets another process campaign and resign at once. It returns when that has joined, or has ended.
func (t *electionTrial) waiter(opts ...election.Option) {
	c := t.NewClient()
	ctx, ended := context.WithCancel(t.Ctx)
	s, err := c.Session(ctx)
	rev := c.Seen()
	t.Go(func() {
		defer ended()
		if l, err := electionOf(c, opts...).Campaign(ctx, "waiter"); err == nil {
			_ = l.Resign(ctx) // the fault may have ended it
		}
	})
	if err == nil {
		for range c.Watch(ctx, sweep.Name+"/"+s.ID().String(), client.FromRevision(max(rev, 1))) { //nolint:errcheck // an error ends the wait too
			break
		}
	}
}

// candidates counts those with the value.
func (t *electionTrial) candidates(value string) (n int) {
	for _, kv := range t.Keys(sweep.Name + "/") {
		n += sweep.Count(strings.Contains(string(kv.Value), value))
	}
	return n
}

func (t *electionTrial) works(ctx context.Context) error {
	for _, l := range []*electionTerm{t.subject, t.other} {
		if l == nil {
			continue
		}
		if err := l.Resign(ctx); err != nil && !errors.Is(err, election.ErrLost) && !errors.Is(err, client.ErrSessionLost) {
			return err
		}
	}
	l, err := electionOf(t.Client).Campaign(ctx, "again")
	if err != nil {
		return err
	}
	return l.Resign(ctx)
}
