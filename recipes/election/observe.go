package election

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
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
// During a handover there is no leader until the candidates ahead of the successor have yielded.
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
	return retry.Stream(ctx, e.client, func(yield func(Leader[T], error) bool) {
		f := &follower[T]{election: e, leaderOnly: true}
		var last observation
		err := f.until(ctx, func(s *electionState) bool {
			now := observation{made: true, epoch: f.epoch, term: s.term, changed: s.candidates[s.leader].ModRevision}
			if now == last {
				return false
			}
			last = now
			return !yield(e.leader(s))
		})
		if err != nil {
			yield(Leader[T]{}, fmt.Errorf("observe election %q: %w", e.name, err))
		}
	})
}

// observation identifies what Observe has yielded.
type observation struct {
	made          bool
	epoch         uint64
	term, changed client.Revision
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
