package election

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// recordsSearched is how many of the oldest records are searched for an identity with another priority.
const recordsSearched = 32

// predecessors returns the records of other sessions that have our identity. It looks only until they have been
// replaced once, so that two processes that share an identity by mistake do not replace each other forever.
//
// The server compares our record with all others, and returns them all only if one is equal. A predecessor with another
// priority has another record, and is found if it is among the oldest, as the leader is. They are not read if all
// records have our priority.
func (e *Election[T]) predecessors(ctx context.Context, s *client.Session) (found []client.KV, err error) {
	if e.replaced.Load() {
		return nil, nil
	}
	prefix := e.keys.records()
	values := client.Value(prefix, client.Prefix())
	otherPreempt := e.record
	otherPreempt.Preempts = !e.record.Preempts
	noneEqual := []client.Compare{
		values.NotEqual(e.record.ranked()),
		values.NotEqual(otherPreempt.ranked()),
		values.NotEqual(encode(e.record)), // the spelling of 0.8.0
	}
	oldest := client.OpGet(prefix, client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(recordsSearched))
	err = retry.Do(ctx, func() error {
		res, err := e.client.Txn().
			If(noneEqual...).
			Then(client.OpTxn(allHavePriority(prefix, e.record.Priority), nil, []client.Op{oldest})).
			Else(client.OpGet(prefix, client.Prefix())).
			Commit(ctx)
		switch {
		case err != nil:
			return err
		case !res.Succeeded:
			found = res.Results[0].Get.KVs
		case !res.Results[0].Txn.Succeeded:
			found = res.Results[0].Txn.Results[0].Get.KVs
		}
		return nil
	})
	return slices.DeleteFunc(found, func(kv client.KV) bool {
		_, ok := e.keys.recordID(kv.Key)
		rec := decodeRecord(kv.Value)
		return !ok || kv.Lease == s.ID() || rec.ID != e.record.ID || rec.Digest != e.record.Digest
	}), err
}

// replace removes the candidates that have these records.
func (e *Election[T]) replace(ctx context.Context, c *leasedkey.Claim, records []client.KV) error {
	for _, record := range records {
		if err := retry.Loop(ctx, nil, func() error { return e.replaceOne(ctx, c, record) }); err != nil {
			return err
		}
	}
	e.replaced.Store(true)
	return nil
}

// replaceOne removes a candidate, and names us as its successor if it leads. It can be repeated, because its
// conditions name create revisions. A candidate's key has the create revision of its record.
func (e *Election[T]) replaceOne(ctx context.Context, c *leasedkey.Claim, record client.KV) error {
	id, _ := e.keys.recordID(record.Key)
	key, term := e.keys.candidate(id), record.CreateRevision
	res, err := e.client.Txn().Then(leasedkey.OpOlder(e.keys.candidates(), term), client.OpGet(e.keys.next())).Commit(ctx)
	if err != nil {
		return err
	}
	older, err := leasedkey.Older(ctx, c, e.keys.candidates(), leasedkey.View{Token: term, Revision: res.Revision}, res.Results[0].Get)
	if err != nil {
		return err
	}
	ops := []client.Op{
		client.OpDelete(key), client.OpDelete(record.Key), client.OpDelete(e.keys.requests(fence.Token(term)), client.Prefix()),
	}
	if older == nil {
		ops = append(ops, e.opSucceed(c, id, res.Results[1].Get.KVs))
	}
	_, err = c.Txn().If(client.CreateRevision(key).Equal(term)).Then(ops...).Commit(client.WithReserve(ctx))
	return err
}

// opSucceed names us as the successor of the oldest candidate, unless a handover skips that one. named is the key that names a
// successor, if there is one.
func (e *Election[T]) opSucceed(c *leasedkey.Claim, oldest string, named []client.KV) client.Op {
	us := succession{To: c.Session().ID().String(), Term: fence.Token(c.Token()), Preemptible: true}
	put := client.OpPut(e.keys.next(), encode(us), client.WithLease(c.Session().ID()))
	if len(named) == 0 {
		return put
	}
	next := decodeSuccession(named[0].Value)
	if next.To == "" || next.To == oldest {
		return put
	}
	gone := client.CreateRevision(e.keys.candidate(next.To)).NotEqual(client.Revision(next.Term))
	return client.OpTxn([]client.Compare{gone}, []client.Op{put}, nil)
}
