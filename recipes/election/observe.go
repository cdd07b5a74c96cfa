package election

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// pageKeys is how many keys are read at once. Below a candidate's name there may
// be many that have nothing to do with the election.
const pageKeys = 1000

// Leader is an election's leader, or a vacancy.
type Leader[T any] struct {
	// Candidate is the leader's entry in the queue. It is zero during a vacancy.
	Candidate
	// Value is the leader's decoded value.
	Value T
	// Vacant reports that there is no leader.
	Vacant bool
	// Revision is the revision at which this was the state.
	Revision client.Revision
}

// Leader returns the current leader, or [ErrNoLeader]. The read is linearizable. It is a request.
//
// If the value does not decode, it returns the Leader with a zero Value, and a [*client.DecodeError]. Other errors
// include [ErrName].
func (e *Election[T]) Leader(ctx context.Context) (Leader[T], error) {
	ctx, cancel := retry.Bounded(ctx, e.client)
	defer cancel()
	r, err := e.readState(ctx)
	if err != nil {
		return Leader[T]{}, fmt.Errorf("leader of election %q: %w", e.name, err)
	}
	leader, err := e.leader(r)
	if err == nil && leader.Vacant {
		err = fmt.Errorf("leader of election %q: %w", e.name, ErrNoLeader)
	}
	return leader, err
}

// Candidates returns all candidates at one revision in queue order, including the leader and etcd's clients. Of the
// goroutines that campaign with one session, only the first appears. It is a request.
func (e *Election[T]) Candidates(ctx context.Context) ([]Candidate, error) {
	ctx, cancel := retry.Bounded(ctx, e.client)
	defer cancel()
	r, err := e.readState(ctx)
	if err != nil {
		return nil, fmt.Errorf("candidates of election %q: %w", e.name, err)
	}
	return r.ordered(), nil
}

// Observe yields the current leader or vacancy, and then each new leader, new value and vacancy. A slow loop falls
// behind but misses nothing. It is a wait.
//
// The loop outlasts outages, and ends with ctx's error or a permanent one. After compaction, or if the cluster was
// re-created or restored, it skips to the current state; in the latter case terms and revisions can go back. A value
// that does not decode is yielded with its leader and a [*client.DecodeError], and does not end the loop.
//
// An observer learns of a change only after it has happened. Code that acts on the leader's behalf must use the term as
// a fencing token.
func (e *Election[T]) Observe(ctx context.Context) iter.Seq2[Leader[T], error] {
	return func(yield func(Leader[T], error) bool) {
		o := &observer[T]{election: e, yield: yield}
		err := o.run(ctx)
		if errors.Is(err, client.ErrPermissionDenied) {
			o.narrow = true
			err = retry.Loop(ctx, nil, func() error { return o.run(ctx) })
		}
		if err != nil {
			yield(Leader[T]{}, fmt.Errorf("observe election %q: %w", e.name, err))
		}
	}
}

// observer is the state of one Observe.
type observer[T any] struct {
	election *Election[T]
	yield    func(Leader[T], error) bool
	state    *electionState // nil before the first read
	epoch    uint64
	// narrow says that the user may not watch keys.all. The observer then watches the candidates, and reads the records and
	// the named successor when it needs them: they change only together with a candidate's key.
	narrow bool

	// What was reported last.
	begun   bool
	term    client.Revision
	changed client.Revision
}

// run reads the election and follows it. It returns nil when the loop wants no more.
func (o *observer[T]) run(ctx context.Context) error {
	e := o.election
	conf := follow.Config{Key: e.keys.candidates(), Range: client.Prefix(), Read: o.read}
	if !o.narrow {
		conf.Key, conf.Range = e.keys.all()
	}
	for batch, err := range follow.Changes(ctx, e.client, conf) {
		if err != nil {
			return err
		}
		for u := range batch.ByRevision() {
			if err := o.update(ctx, u); err != nil {
				return err
			}
			if !o.report() {
				return nil
			}
		}
	}
	return nil
}

// read reads the election. A narrow observer continues at its revision while the store has that, so the denied watch makes it
// miss nothing.
func (o *observer[T]) read(ctx context.Context) (*client.GetResult, error) {
	e := o.election
	if o.narrow && o.state != nil && e.client.Epoch() == o.epoch {
		res, err := e.readAt(ctx, o.state.revision, e.keys.candidates(), e.keys.records())
		if !errors.Is(err, client.ErrCompacted) && !errors.Is(err, client.ErrFutureRevision) {
			return res, err
		}
	}
	return e.read(ctx)
}

// update applies a read, or the events of one revision.
func (o *observer[T]) update(ctx context.Context, u follow.Update) error {
	if o.state == nil || u.Epoch != o.epoch { // another cluster's revisions mean nothing
		o.state = &electionState{keys: o.election.keys}
		o.epoch = u.Epoch
		o.begun = false
	}
	if u.Reset {
		o.state.load(u.Revision, u.KVs)
		return nil
	}
	o.state.apply(u.Revision, u.Events)
	if o.narrow && o.state.needsRanking() {
		if err := retry.Do(ctx, func() error { return o.readRanking(ctx) }); err != nil {
			return err
		}
	}
	o.state.decide()
	return nil
}

// readRanking gives the state the records and the named successor at its revision.
func (o *observer[T]) readRanking(ctx context.Context) error {
	e := o.election
	res, err := e.readAt(ctx, o.state.revision, e.keys.records())
	switch {
	case e.client.Epoch() != o.epoch, errors.Is(err, client.ErrFutureRevision):
		return client.ErrClusterChanged
	case err != nil:
		return err
	}
	o.state.setRanking(res.KVs)
	return nil
}

// report yields the leader if it differs from what was yielded last. It returns
// false when the loop wants no more.
func (o *observer[T]) report() bool {
	term, changed := o.state.term, o.state.candidates[o.state.leader].ModRevision
	if o.begun && term == o.term && changed == o.changed {
		return true
	}
	o.begun, o.term, o.changed = true, term, changed
	leader, err := o.election.leader(o.state)
	return o.yield(leader, err)
}

// leader makes the public form of who leads.
func (e *Election[T]) leader(r *electionState) (Leader[T], error) {
	leader := Leader[T]{Revision: r.revision, Vacant: r.leader == ""}
	if leader.Vacant {
		return leader, nil
	}
	leader.Candidate = r.candidate(r.leader)
	v, err := e.codec.Decode(bytes.Clone(leader.Proposal))
	if err != nil {
		return leader, &client.DecodeError{Key: leader.Key, Err: err}
	}
	leader.Value = v
	return leader, nil
}

// readState reads the election's current state. It retries transient errors until ctx ends.
func (e *Election[T]) readState(ctx context.Context) (*electionState, error) {
	r := &electionState{keys: e.keys}
	return r, retry.Loop(ctx, nil, func() error {
		res, err := e.read(ctx)
		if err == nil {
			r.load(res.Revision, res.KVs)
		}
		return err
	})
}

// read returns the election's keys at one revision.
func (e *Election[T]) read(ctx context.Context) (*client.GetResult, error) {
	if e.err != nil {
		return nil, e.err
	}
	return e.readAt(ctx, 0, e.keys.candidates(), e.keys.records())
}

// readAt returns the election's keys below the prefixes, and the one that names the successor. Revision zero is the present.
func (e *Election[T]) readAt(ctx context.Context, rev client.Revision, prefixes ...string) (*client.GetResult, error) {
	txn := e.client.Txn()
	for _, prefix := range prefixes {
		txn.Then(client.OpGet(prefix, client.Prefix(), client.Limit(pageKeys), client.AtRevision(rev)))
	}
	res, err := txn.Then(client.OpGet(e.keys.next(), client.AtRevision(rev))).Commit(ctx)
	if err != nil {
		return nil, err
	}
	all := &client.GetResult{Revision: cmp.Or(rev, res.Revision)}
	add := func(page *client.GetResult) {
		for _, kv := range page.KVs {
			if e.keys.concerns(kv.Key) {
				all.KVs = append(all.KVs, kv)
			}
		}
	}
	for i, r := range res.Results {
		first := r.Get
		add(first)
		if !first.More {
			continue
		}
		rest := paging.Scan{
			From:     first.KVs[len(first.KVs)-1].Key + "\x00",
			End:      keyrange.PrefixEnd(prefixes[i]),
			Revision: all.Revision,
			Read:     paging.Get(e.client, client.Limit(pageKeys)),
		}
		for page, err := range rest.Pages(ctx) {
			if err != nil {
				return nil, err
			}
			add(page)
		}
	}
	return all, nil
}
