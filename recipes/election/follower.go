package election

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// follower keeps an election's state up to date, one revision at a time. One goroutine uses it.
type follower[T any] struct {
	election *Election[T]
	// complete says that the caller needs every revision, and the IDs of waiting candidates too.
	complete bool
	// leaderOnly says that the caller needs no record but the leader's.
	leaderOnly bool

	state *electionState // nil before the first read
	epoch uint64
	// narrow says that the user may not watch keys.all. The follower then watches the candidates, and reads the records and
	// the named successor when it needs them: they change only together with a candidate's key.
	narrow bool
	// missed is set when the state has skipped revisions, as after a compaction or in another cluster.
	missed bool
}

// until calls done with the state, now and after each change, and returns nil once done returns true. A complete follower's
// next call begins with that state.
func (f *follower[T]) until(ctx context.Context, done func(*electionState) bool) error {
	if !f.narrow {
		if err := f.run(ctx, done); !errors.Is(err, client.ErrPermissionDenied) {
			return err
		}
		f.narrow = true
	}
	return retry.Loop(ctx, nil, func() error { return f.run(ctx, done) })
}

// run is one attempt of until.
func (f *follower[T]) run(ctx context.Context, done func(*electionState) bool) error {
	e := f.election
	conf := follow.Config{Key: e.keys.candidates(), Range: client.Prefix(), Read: f.read}
	if !f.narrow {
		conf.Key, conf.Range = e.keys.all()
	}
	for batch, err := range follow.Changes(ctx, e.client, conf) {
		if err != nil {
			return err
		}
		for u := range batch.ByRevision() {
			if err := f.update(ctx, u); err != nil {
				return err
			}
			if done(f.state) {
				return nil
			}
		}
	}
	return nil
}

// read reads the election. A complete or narrow follower continues at its revision while the store has that, so a watch that
// ends or is denied makes it miss nothing.
func (f *follower[T]) read(ctx context.Context) (*client.GetResult, error) {
	e := f.election
	if (f.complete || f.narrow) && f.state != nil && e.client.Epoch() == f.epoch {
		res, err := e.readAt(ctx, f.state.revision, e.keys.candidates(), e.keys.records())
		if !errors.Is(err, client.ErrCompacted) && !errors.Is(err, client.ErrFutureRevision) {
			return res, err
		}
	}
	return e.read(ctx)
}

// update applies a read, or the events of one revision.
func (f *follower[T]) update(ctx context.Context, u follow.Update) error {
	if u.Reset {
		f.reset(u)
		return nil
	}
	f.state.apply(u.Revision, u.Events)
	if f.narrow && (f.complete || f.state.needsRanking()) {
		if err := retry.Do(ctx, func() error { return f.readRanking(ctx) }); err != nil {
			return err
		}
	}
	f.state.decide()
	return nil
}

// reset applies a read.
func (f *follower[T]) reset(u follow.Update) {
	if f.state != nil && (u.Epoch != f.epoch || u.Revision != f.state.revision) {
		f.missed = true
	}
	if f.state == nil || u.Epoch != f.epoch { // another cluster's revisions mean nothing
		f.state = &electionState{keys: f.election.keys}
		f.epoch = u.Epoch
	}
	f.state.load(u.Revision, u.KVs)
}

// readRanking gives the state the records and the named successor at its revision.
func (f *follower[T]) readRanking(ctx context.Context) error {
	e := f.election
	kvs, err := f.fetchRanking(ctx)
	switch {
	case e.client.Epoch() != f.epoch, errors.Is(err, client.ErrFutureRevision):
		return client.ErrClusterChanged
	case err != nil:
		return err
	}
	f.state.setRanking(kvs)
	return nil
}

// fetchRanking returns the named successor and the records at the state's revision. For a leaderOnly follower, those are
// the first candidate's and as many of the highest as show whether it leads.
func (f *follower[T]) fetchRanking(ctx context.Context) ([]client.KV, error) {
	e := f.election
	if !f.leaderOnly {
		res, err := e.readAt(ctx, f.state.revision, e.keys.records())
		if err != nil {
			return nil, err
		}
		return res.KVs, nil
	}
	first, _ := f.state.first()
	at := client.AtRevision(f.state.revision)
	for limit := int64(recordsFirst); ; limit *= recordsFactor {
		res, err := e.client.Txn().Then(
			client.OpGet(e.keys.records(), append(byRank(limit), at)...),
			client.OpGet(e.keys.record(first), at),
			client.OpGet(e.keys.next(), at),
		).Commit(ctx)
		if err != nil {
			return nil, err
		}
		highest := res.Results[0].Get
		kvs := slices.Concat(highest.KVs, res.Results[1].Get.KVs, res.Results[2].Get.KVs)
		partial := electionState{keys: e.keys, candidates: f.state.candidates, records: make(map[string]record)}
		partial.setRanking(kvs)
		if partial.successor(first) != "" || hasAllAbove(highest, partial.records[first].Priority) {
			return kvs, nil
		}
	}
}
