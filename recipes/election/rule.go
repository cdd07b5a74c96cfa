package election

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// errPassed ends a candidacy whose turn has come and was passed on.
var errPassed = errors.New("the turn was passed on")

// candidateRule is the [leasedkey.Rule] of a candidate. It waits for the older candidates, and then applies the observers'
// rule for choosing a leader, that of [electionState], to this candidate.
type candidateRule struct {
	claim  *leasedkey.Claim
	keys   keys
	own    string // the last part of our key
	record record

	// Set when it is our turn, and we take it.
	revision client.Revision // at which we were found to lead
	named    succession      // what named us, if anything did
	records  []client.KV     // at that revision; among them all that can preempt us
	requests []client.KV     // to us, at that revision
}

// Reads reads the newest candidates before us, the successor, the highest records, and the requests to us. Their size does
// not depend on the number of candidates.
func (r *candidateRule) Reads(token client.Revision) []client.Op {
	ops := []client.Op{
		leasedkey.OpOlder(r.keys.candidates(), token),
		client.OpGet(r.keys.next()),
		client.OpGet(r.keys.records(), byRank(recordsFirst)...),
	}
	if token != 0 {
		ops = append(ops, client.OpGet(r.keys.requests(fence.Token(token)), client.Prefix()))
	}
	return ops
}

// Blocker returns the wait for the deletion of the preceding candidate.
func (r *candidateRule) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	older, err := leasedkey.Older(ctx, r.claim, r.keys.candidates(), v, v.Results[0].Get)
	if err != nil {
		return nil, err
	}
	if older != nil {
		w := leasedkey.Deletion(older.Key)
		w.Obstacle = func() string { return "another candidate leads, or is ahead" }
		return w, nil
	}
	return nil, r.take(ctx, v)
}

// take takes the turn, or returns errPassed if it is another's.
func (r *candidateRule) take(ctx context.Context, v leasedkey.View) error {
	var next succession
	for _, kv := range v.Results[1].Get.KVs {
		next = decodeSuccession(kv.Value)
	}
	if next.To != "" && next.To != r.own {
		switch term, err := r.stands(ctx, next.To, v.Revision); {
		case err != nil:
			return err
		case term != 0 && term == next.Term:
			return errPassed
		}
	}
	named := next.To == r.own && next.Term == fence.Token(v.Token)
	records, err := r.readHigher(ctx, v.Results[2].Get, v.Revision, func(page []client.KV) error {
		if named {
			return nil
		}
		return r.passIfOutranked(ctx, page, v.Revision)
	})
	if err != nil {
		return err
	}
	r.revision = v.Revision
	r.records = records
	if len(v.Results) > 3 {
		r.requests = v.Results[3].Get.KVs
	}
	if named {
		r.named = next
	}
	return nil
}

// passIfOutranked returns errPassed if one of the records is that of a candidate with a higher priority.
func (r *candidateRule) passIfOutranked(ctx context.Context, kvs []client.KV, rev client.Revision) error {
	records := make(map[string]record)
	for _, kv := range kvs {
		if id, ok := r.keys.recordID(kv.Key); ok {
			records[id] = decodeRecord(kv.Value)
		}
	}
	for _, id := range rivals(records, r.record.Priority) {
		switch term, err := r.stands(ctx, id, rev); {
		case err != nil:
			return err
		case term != 0:
			return errPassed
		}
	}
	return nil
}

// stands returns a candidate's term, zero for one that does not stand.
func (r *candidateRule) stands(ctx context.Context, id string, rev client.Revision) (fence.Token, error) {
	res, err := r.claim.Get(ctx, r.keys.candidate(id), client.AtRevision(rev), client.KeysOnly())
	if err != nil || len(res.KVs) == 0 {
		return 0, err
	}
	return fence.Token(res.KVs[0].CreateRevision), nil
}
