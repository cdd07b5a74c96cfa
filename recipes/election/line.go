package election

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// recordsFirst records are read with each look at the queue. Only the first candidate needs them all.
const recordsFirst = 4

// errPassed ends a candidacy whose turn has come and was passed on.
var errPassed = errors.New("the turn was passed on")

// line is how a candidate waits for its turn, and judges then whether to take
// it: the rule of the roll, from the inside.
type line struct {
	claim  *leasedkey.Claim
	keys   keys
	own    string // the last part of our key
	record record

	// Set when it is our turn, and we take it.
	revision client.Revision // at which we were found to lead
	named    succession      // what named us, if anything did
	records  []client.KV     // at that revision
	requests []client.KV     // to us, at that revision
}

// Reads reads the newest candidates before us, the successor, a few records, and the requests to us. Their size does
// not depend on the number of candidates.
func (l *line) Reads(token client.Revision) []client.Op {
	ops := []client.Op{
		leasedkey.OpOlder(l.keys.candidates(), token),
		client.OpGet(l.keys.next()),
		client.OpGet(l.keys.records(), client.Prefix(), client.Limit(recordsFirst)),
	}
	if token != 0 {
		ops = append(ops, client.OpGet(l.keys.requests(fence.Token(token)), client.Prefix()))
	}
	return ops
}

// Blocker returns the end of the candidate before us.
func (l *line) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	older, err := leasedkey.Older(ctx, l.claim, l.keys.candidates(), v, v.Results[0].Get)
	if err != nil {
		return nil, err
	}
	if older != nil {
		return leasedkey.Deletion(older.Key), nil
	}
	return nil, l.take(ctx, v)
}

// take takes the turn, or returns errPassed if it is another's.
func (l *line) take(ctx context.Context, v leasedkey.View) error {
	all, next := v.Results[2].Get, succession{}
	for _, kv := range v.Results[1].Get.KVs {
		next = decodeSuccession(kv.Value)
	}
	if next.To != "" && next.To != l.own {
		switch term, err := l.stands(ctx, next.To, v.Revision); {
		case err != nil:
			return err
		case term != 0 && term == next.Term:
			return errPassed
		}
	}
	if all.More {
		var err error
		if all, err = l.claim.Get(ctx, l.keys.records(), client.Prefix(), client.AtRevision(v.Revision)); err != nil {
			return err
		}
	}
	l.revision = v.Revision
	l.records = all.KVs
	if len(v.Results) > 3 {
		l.requests = v.Results[3].Get.KVs
	}
	if next.To == l.own && next.Term == fence.Token(v.Token) {
		l.named = next
		return nil
	}
	records := make(map[string]record)
	for _, kv := range all.KVs {
		if id, ok := l.keys.recordID(kv.Key); ok {
			records[id] = decodeRecord(kv.Value)
		}
	}
	for _, id := range rivals(records, l.record.Priority) {
		switch term, err := l.stands(ctx, id, v.Revision); {
		case err != nil:
			return err
		case term != 0:
			return errPassed
		}
	}
	return nil
}

// stands returns a candidate's term, zero for one that does not stand.
func (l *line) stands(ctx context.Context, id string, rev client.Revision) (fence.Token, error) {
	res, err := l.claim.Get(ctx, l.keys.candidate(id), client.AtRevision(rev), client.KeysOnly())
	if err != nil || len(res.KVs) == 0 {
		return 0, err
	}
	return fence.Token(res.KVs[0].CreateRevision), nil
}
