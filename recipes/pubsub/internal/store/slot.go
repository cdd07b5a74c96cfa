package store

import (
	"bytes"
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
)

// Slot is the only writer of a cursor's key. Each write has the condition that the key is unchanged since the previous
// one, and each value must be unique (see [Cursor.Seq]). It is not safe for concurrent use.
//
// A write that is refused returns [ErrNoTopic] if the incarnation is gone. Otherwise it returns [ErrTaken] if the slot
// has no guard, [ErrLost] if the guard does not hold, and [ErrMoved] if it does.
type Slot struct {
	// OnNoSpace, if set, is called before a write waits for space.
	OnNoSpace func()

	topic *Topic
	key   string
	guard []client.Compare
	mod   client.Revision // of the latest write that is known
	tried []byte          // a later write, whose outcome is not known
}

// OpenSlot reads a cursor and returns its slot, whose writes also require guard. It retries transient errors.
// revision is that of the read. If the key does not exist, cur is nil and the first write creates it.
func (t *Topic) OpenSlot(ctx context.Context, key string, guard ...client.Compare) (s *Slot, cur *Cursor, revision client.Revision, err error) {
	var res *client.TxnResult
	err = t.Persist(ctx, func() (err error) {
		res, err = t.Commit(ctx, client.OpGet(key))
		return err
	})
	if err != nil {
		return nil, nil, 0, err
	}
	s = &Slot{topic: t, key: key, guard: guard}
	kvs := res.Results[0].Get.KVs
	if len(kvs) == 0 {
		return s, nil, res.Revision, nil
	}
	s.mod = kvs[0].ModRevision
	found, err := ParseCursor(kvs[0].Value)
	return s, &found, res.Revision, err
}

// CheckWriter returns ErrLost if guard does not hold, and ErrMoved if the cursor's last write was not its owner's. It retries
// transient errors.
func (t *Topic) CheckWriter(ctx context.Context, key, owner string, guard client.Compare) error {
	var res *client.TxnResult
	err := t.Persist(ctx, func() (err error) {
		res, err = t.Commit(ctx, client.OpTxn([]client.Compare{guard}, nil, nil), client.OpGet(key))
		return err
	})
	if err != nil {
		return err
	}
	if !res.Results[0].Txn.Succeeded {
		return ErrLost
	}
	cur, err := ParseCursor(firstKV(res.Results[1]).Value)
	if err != nil || cur.Owner != owner || cur.Edited { // the next consumer reports a cursor that cannot be read
		return ErrMoved
	}
	return nil
}

// compares returns the conditions of a write. A key that exists proves its incarnation, with which it is deleted.
func (s *Slot) compares() []client.Compare {
	compares := append([]client.Compare{client.ModRevision(s.key).Equal(s.mod)}, s.guard...)
	if s.mod == 0 {
		compares = append(compares, s.topic.Exists())
	}
	return compares
}

// try commits operations if the slot is unchanged and also holds, or else reads it. It repeats that
// until there is a response; uncertain says that an earlier attempt may have been applied.
func (s *Slot) try(ctx context.Context, also []client.Compare, ops ...client.Op) (res *client.TxnResult, uncertain bool, err error) {
	err = s.topic.Persist(ctx, func() (err error) {
		res, err = s.topic.Client.Txn().InEpoch(s.topic.Epoch).If(s.compares()...).If(also...).
			Then(ops...).Else(client.OpGet(s.key)).Commit(client.WithReserve(ctx))
		uncertain = uncertain || errors.Is(err, client.ErrUncertain)
		if s.OnNoSpace != nil && errors.Is(err, client.ErrNoSpace) {
			s.OnNoSpace()
		}
		return err
	})
	return res, uncertain, err
}

// adopt reports whether a refused write found one of our own values, and continues from it.
func (s *Slot) adopt(res *client.TxnResult, value []byte) bool {
	kvs := res.Results[0].Get.KVs
	if value == nil || len(kvs) == 0 || !bytes.Equal(kvs[0].Value, value) {
		return false
	}
	s.mod, s.tried = kvs[0].ModRevision, nil
	return true
}

// Put writes a value, with other operations, and retries until the outcome is known. It returns client.ErrUncertain only
// when ctx has ended or the cluster has changed.
func (s *Slot) Put(ctx context.Context, value []byte, also ...client.Op) error {
	return s.PutIf(ctx, nil, value, also...)
}

// PutIf is Put with more conditions. One that is false is reported like a change of the slot.
func (s *Slot) PutIf(ctx context.Context, conditions []client.Compare, value []byte, also ...client.Op) error {
	for {
		res, uncertain, err := s.try(ctx, conditions, append([]client.Op{client.OpPut(s.key, value)}, also...)...)
		switch {
		case err != nil && uncertain:
			if s.tried == nil {
				s.tried = value
			}
			return errors.Join(client.ErrUncertain, err)
		case err != nil:
			return err
		case res.Succeeded:
			s.mod, s.tried = res.Revision, nil
			return nil
		case s.adopt(res, value):
			return nil
		case !s.adopt(res, s.tried):
			return s.refusal(ctx)
		}
	}
}

// Update runs fn in a transaction that also writes a value. fence is another unique value for the current state, which
// is written to resolve an uncertain outcome. It runs on the user's goroutine, so a panic in a hook reaches its caller.
func (s *Slot) Update(ctx context.Context, value, fence []byte, fn func(tx *client.Tx) error) error {
	topic := s.topic
	s.topic = topic.unguarded()
	defer func() { s.topic = topic }()
	for {
		var at client.Revision
		err := s.topic.Client.Update(space.Draining(ctx), func(tx *client.Tx) error {
			if s.topic.Client.Epoch() != s.topic.Epoch {
				return client.ErrClusterChanged
			}
			in := tx.In(s.topic.Client)
			in.Require(ErrMoved, s.compares()...)
			in.Put(s.key, value)
			in.Drains()
			tx.AfterCommit(func(rev client.Revision) { at = rev })
			return fn(tx)
		}, client.TimeoutPerRequest())
		switch {
		case err == nil:
			s.mod = at
			return nil
		case errors.Is(err, ErrMoved):
			return s.refusal(ctx)
		case !errors.Is(err, client.ErrUncertain):
			return err
		}
		done, failed := s.Resolve(ctx, value, fence)
		if done {
			return nil
		}
		if failed != nil {
			return failed
		}
	}
}

// Resolve reports whether the transaction that writes value has committed. If not, it writes fence, so that it never will.
func (s *Slot) Resolve(ctx context.Context, value, fence []byte) (done bool, err error) {
	res, _, err := s.try(ctx, nil, client.OpPut(s.key, fence))
	switch {
	case err != nil:
		return false, errors.Join(client.ErrUncertain, err)
	case res.Succeeded:
		s.mod = res.Revision
		return false, nil
	case s.adopt(res, value):
		return true, nil
	case s.adopt(res, fence): // by an earlier attempt
		return false, nil
	}
	if kvs := res.Results[0].Get.KVs; len(kvs) > 0 && kvs[0].ModRevision == s.mod { // unwritten, and the guard has failed for good
		return false, s.refusal(ctx)
	}
	return false, errors.Join(client.ErrUncertain, s.refusal(ctx)) // the evidence was overwritten or deleted
}

// refusal finds out why a write was refused.
func (s *Slot) refusal(ctx context.Context) error {
	return s.topic.Persist(ctx, func() error {
		res, err := s.topic.Commit(ctx, client.OpTxn(s.guard, nil, nil))
		switch {
		case err != nil:
			return err
		case len(s.guard) == 0:
			return ErrTaken
		case res.Results[0].Txn.Succeeded:
			return ErrMoved
		}
		return ErrLost
	})
}
