package pubsub

import (
	"bytes"
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
)

// errMoved: somebody has sought: the cursor is elsewhere, and still ours.
var errMoved = errors.New("cursor was moved")

// slot is a key with a cursor that one writer writes, again and again, each time on
// the condition that nobody else has since. So a write that arrives late has no
// effect, and one whose answer is lost can be found out. Whoever uses it is alone.
type slot struct {
	topic *topic
	epoch uint64 // that mod belongs to
	key   string
	mod   client.Revision // of our latest write that is known
	tried []byte          // a later one, whose outcome is not known
	guard []client.Compare
}

func (s *slot) compares() []client.Compare {
	return append([]client.Compare{client.ModRevision(s.key).Equal(s.mod)}, s.guard...)
}

// try commits operations if the slot is unchanged, or else reads it. It repeats that
// until there is a response; uncertain says that an earlier attempt may have been applied.
func (s *slot) try(ctx context.Context, ops ...client.Op) (res *client.TxnResult, uncertain bool, err error) {
	err = s.topic.persist(ctx, s.epoch, func() (err error) {
		res, err = s.topic.client.Txn().If(s.compares()...).Then(ops...).Else(client.OpGet(s.key)).Commit(client.WithReserve(ctx))
		uncertain = uncertain || errors.Is(err, client.ErrUncertain)
		return err
	})
	return res, uncertain, err
}

// adopt reports whether a refused write found one of our own values, and continues from it.
func (s *slot) adopt(res *client.TxnResult, value []byte) bool {
	kvs := res.Results[0].Get.KVs
	if value == nil || len(kvs) == 0 || !bytes.Equal(kvs[0].Value, value) {
		return false
	}
	s.mod, s.tried = kvs[0].ModRevision, nil
	return true
}

// put writes a value, with other operations, until it is known whether it was
// written. Errors: those of lost, and the permanent ones of the client;
// client.ErrUncertain only when ctx has ended.
func (s *slot) put(ctx context.Context, value []byte, also ...client.Op) error {
	for {
		res, uncertain, err := s.try(ctx, append([]client.Op{client.OpPut(s.key, value)}, also...)...)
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
			return s.lost(ctx)
		}
	}
}

// update runs fn in a transaction that also writes a value. fence is another value
// for the same state as now, which is written if it has to be found out what became
// of the transaction.
func (s *slot) update(ctx context.Context, value, fence []byte, fn func(tx *client.Tx) error) error {
	for {
		var at client.Revision
		err := s.topic.client.Update(space.Draining(client.WithReserve(ctx)), func(tx *client.Tx) error {
			if s.topic.client.Epoch() != s.epoch {
				return client.ErrClusterChanged
			}
			in := tx.In(s.topic.client)
			in.Require(errMoved, s.compares()...)
			in.Put(s.key, value)
			tx.AfterCommit(func(rev client.Revision) { at = rev })
			return fn(tx)
		})
		switch {
		case err == nil:
			s.mod = at
			return nil
		case errors.Is(err, errMoved):
			return s.lost(ctx)
		case !errors.Is(err, client.ErrUncertain):
			return err
		}
		done, failed := s.resolve(ctx, value, fence)
		if done {
			return nil
		}
		if failed != nil {
			return failed
		}
	}
}

// resolve finds out whether a transaction was executed that has written value, and
// makes sure that it is not executed from now on.
func (s *slot) resolve(ctx context.Context, value, fence []byte) (done bool, err error) {
	res, _, err := s.try(ctx, client.OpPut(s.key, fence))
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
	return false, s.lost(ctx)
}

// lost tells why a condition did not hold: ErrLost when the guard does not,
// errMoved when it does, and ErrTaken when there is none.
func (s *slot) lost(ctx context.Context) error {
	if len(s.guard) == 0 {
		return ErrTaken
	}
	return s.topic.persist(ctx, s.epoch, func() error {
		res, err := s.topic.client.Txn().If(s.guard...).Commit(ctx)
		switch {
		case err != nil:
			return err
		case res.Succeeded:
			return errMoved
		}
		return ErrLost
	})
}
