package pubsub

import (
	"cmp"
	"context"
	"iter"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/group"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// deadPage limits the dead letters that are read at once.
const deadPage = 64

// DeadLetter is a message that a group no longer retries.
type DeadLetter[T any] struct {
	// Msg is the original message, with the offset at which it was first published. Its Attempt is the number of
	// attempts made.
	Msg *Msg[T]
	// Error is the last attempt's error, and At its time.
	Error string
	At    time.Time
	// Err is set when the value is not a T.
	Err error

	key     string
	created client.Revision
	size    int // of the stored value
}

// Dead yields the dead letters of the group, the oldest message first. Redrive them in that order to keep the order of
// each key. It is a request.
func (g *Group[T]) Dead(ctx context.Context) iter.Seq2[*DeadLetter[T], error] {
	return func(yield func(*DeadLetter[T], error) bool) {
		for kv, err := range g.scanDead(ctx, g.keys().DeadLetters, "", false, math.MaxInt) {
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(g.letter(kv), nil) {
				return
			}
		}
	}
}

// scanDead yields up to n of the dead letters that readDead would return, in pages that are limited in bytes.
func (g *Group[T]) scanDead(ctx context.Context, from, end string, descending bool, n int) iter.Seq2[client.KV, error] {
	order := client.Ascending(client.ByKey)
	if descending {
		order = client.Descending(client.ByKey)
	}
	return func(yield func(client.KV, error) bool) {
		for pager, more := paging.NewPager(deadPage), true; more && n > 0; {
			kvs, err := pager.Read(ctx, func(limit int) ([]client.KV, error) {
				res, err := g.readDead(ctx, from, end, order, client.Limit(int64(min(limit, n))))
				if err != nil {
					return nil, err
				}
				more = res.More
				return res.KVs, nil
			})
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			n -= len(kvs)
			for _, kv := range kvs {
				if descending {
					end = kv.Key
				} else {
					from = kv.Key + "\x00"
				}
				if !yield(kv, nil) {
					return
				}
			}
		}
	}
}

// DeadCount returns the number of the group's dead letters without reading them. It is a request.
func (g *Group[T]) DeadCount(ctx context.Context) (int64, error) {
	res, err := g.readDead(ctx, g.keys().DeadLetters, "", client.CountOnly())
	if err != nil {
		return 0, err
	}
	return res.Count, nil
}

// DeadPage returns up to n dead letters of the group, starting with the message at
// offset from or the next one after it. It is a request.
func (g *Group[T]) DeadPage(ctx context.Context, from Offset, n int) ([]*DeadLetter[T], error) {
	return g.letters(ctx, g.keys().DeadLetter(store.Offset(from)), "", false, n)
}

// DeadBefore returns up to n dead letters of messages before an offset, the newest message first. The zero Offset
// stands for the end. It is a request.
func (g *Group[T]) DeadBefore(ctx context.Context, before Offset, n int) ([]*DeadLetter[T], error) {
	var end string
	if before != (Offset{}) {
		end = g.keys().DeadLetter(store.Offset(before))
	}
	return g.letters(ctx, g.keys().DeadLetters, end, true, n)
}

func (g *Group[T]) letters(ctx context.Context, from, end string, descending bool, n int) (letters []*DeadLetter[T], _ error) {
	for kv, err := range g.scanDead(ctx, from, end, descending, n) {
		if err != nil {
			return nil, err
		}
		letters = append(letters, g.letter(kv))
	}
	return letters, nil
}

// readDead reads the keys of dead letters from one up to another, or up to the last if end is empty.
func (g *Group[T]) readDead(ctx context.Context, from, end string, opts ...client.GetOption) (res *client.GetResult, err error) {
	err = g.do("dead letters of ", func() (err error) {
		res, err = sharedread.Get(ctx, g.topic.handle.Client, sharedread.Range(from, cmp.Or(end, g.keys().DeadLetters+"~"), opts...))
		return err
	})
	return res, err
}

func (g *Group[T]) letter(kv client.KV) *DeadLetter[T] {
	l, m := group.ParseLetter(kv.Value)
	if m.Damaged != nil {
		m.Offset = g.keys().DeadOffset(kv.Key)
	}
	if m.Key != "" { // a stored letter may lack its partition
		m.Partition = g.topic.handle.Last().PartitionOf(m.Key)
	}
	out := &DeadLetter[T]{Error: l.Error, At: time.UnixMilli(l.At), key: kv.Key, created: kv.CreateRevision, size: len(kv.Value)}
	out.Msg, out.Err = g.topic.msg(m)
	out.Msg.Attempt = l.Attempts
	return out
}

// Redrive atomically publishes a dead letter again, for this group only, and deletes it. The message comes after those
// that were published meanwhile. It is not an error if the dead letter is already gone. It is a request.
//
// If the last [Group.Seek] has moved the group before the message since it failed, that replay delivers it. The group
// then skips the redriven copy, and logs that.
//
// The copy counts against [MaxBytes], with about 500 bytes of overhead, and against [MaxMessages]. It is published at once
// unless those limits could then trim a message that any group or durable subscription still needs, even a stopped one. None
// needs the copies for another group. While the copy does not fit, Redrive waits until ctx's deadline, or for the client's
// RequestTimeout without one. It then keeps the letter, and returns an error that matches [context.DeadlineExceeded] and names
// the limit and the consumer that is behind. A letter above the limit fits once all have handled everything. That holds for
// concurrent calls for any group and in any process. It needs permission to read all of the topic's keys.
//
// Once others have published between a client's redrives, each further copy leaves room for one more message, up to an eighth of
// each limit. If a consumer falls behind by more than that, or by [MaxAge], the retention can still trim what it needs.
//
// Under a size limit each call makes one more read, however large the backlog is. A client's first call also reads the cursors
// of all consumers, and the keys of the messages that were published since the retention was last applied. Near the limit it
// reads the keys of the backlog's oldest messages, about 1/32 of the limit at a time. It keeps about 100 bytes for each key until
// it has not redriven for a minute or two.
//
// On a full store or prefix, Redrive uses the reserve. Once that is used up, and on a full etcd, the error is
// [client.ErrNoSpace].
func (g *Group[T]) Redrive(ctx context.Context, l *DeadLetter[T]) error {
	return g.do("redrive message "+l.Msg.Offset.String()+" of ", func() error {
		_, err := g.redrive(ctx, []client.KV{l.stored()})
		return err
	})
}

// RedriveAll is [Group.Redrive] for many dead letters, in their order and about 50 in a transaction. It skips those that are
// gone, and returns how many it has redriven, also with an error. It stops at the first error of letters. It is a request.
//
// To redrive all of the group's letters, pass [Group.Dead]. Without a deadline, the call lasts as long as it needs, and fails
// only if no copy has fit for the client's RequestTimeout.
func (g *Group[T]) RedriveAll(ctx context.Context, letters iter.Seq2[*DeadLetter[T], error]) (int, error) {
	cost := func(l *DeadLetter[T]) bulk.Cost { return bulk.Cost{Ops: 2, Bytes: l.size} }
	return g.changeAll(ctx, "redrive dead letters of ", letters, g.redrive, cost)
}

func (g *Group[T]) redrive(ctx context.Context, letters []client.KV) (int, error) {
	return group.Redrive{Topic: g.topic.handle, Group: g.name, Publish: g.topic.republish}.Write(ctx, letters)
}

// Purge deletes a dead letter. It is not an error if it is already gone. It is a request.
func (g *Group[T]) Purge(ctx context.Context, l *DeadLetter[T]) error {
	return g.do("purge message "+l.Msg.Offset.String()+" of ", func() error {
		_, err := g.purge(ctx, []client.KV{l.stored()})
		return err
	})
}

// PurgeAll is [Group.Purge] for many dead letters, about 100 in a transaction. It returns how many it has deleted, also with
// an error. It stops at the first error of letters. To delete all of the group's letters, pass [Group.Dead]. It is a request.
func (g *Group[T]) PurgeAll(ctx context.Context, letters iter.Seq2[*DeadLetter[T], error]) (int, error) {
	cost := func(*DeadLetter[T]) bulk.Cost { return bulk.Cost{Ops: 1} }
	return g.changeAll(ctx, "purge dead letters of ", letters, g.purge, cost)
}

// purge deletes the letters that still exist, in one transaction, and returns how many.
func (g *Group[T]) purge(ctx context.Context, letters []client.KV) (deleted int, _ error) {
	txn := g.topic.handle.Client.Txn()
	for _, l := range letters {
		exists := client.CreateRevision(l.Key).Equal(l.CreateRevision)
		txn.Then(client.OpTxn([]client.Compare{exists}, []client.Op{client.OpDelete(l.Key)}, nil))
	}
	res, err := txn.Commit(ctx)
	if err != nil {
		return 0, err
	}
	for _, r := range res.Results {
		if r.Txn.Succeeded {
			deleted += int(r.Txn.Results[0].Delete.Deleted)
		}
	}
	return deleted, nil
}

// changeAll passes the letters to write in batches, and returns how many that has changed.
func (g *Group[T]) changeAll(ctx context.Context, operation string, letters iter.Seq2[*DeadLetter[T], error],
	write bulk.WriteFunc[client.KV], cost func(*DeadLetter[T]) bulk.Cost,
) (int, error) {
	w := bulk.NewWriter(write)
	err := g.do(operation, func() error {
		for l, err := range letters {
			if err == nil {
				err = w.Add(ctx, l.stored(), cost(l))
			}
			if err != nil {
				return err
			}
		}
		return w.Flush(ctx)
	})
	return w.Done(), err
}

// stored returns what identifies the letter in the store.
func (l *DeadLetter[T]) stored() client.KV { return client.KV{Key: l.key, CreateRevision: l.created} }
