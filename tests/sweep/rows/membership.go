package rows

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

const (
	membershipID   = "id"
	membershipKey  = sweep.Name + "/" + membershipID
	membershipItem = "item"
)

func membershipRows() []sweep.Row {
	return []sweep.Row{
		{Name: "membership.Join", Setup: func(t *sweep.Trial) sweep.Op {
			var m *membership.Member[int]
			return sweep.Op{
				Call: func(ctx context.Context) (err error) {
					m, err = membership.Join(ctx, t.Client, sweep.Name, membershipID, 0)
					return err
				},
				Resolves:  true,
				Acquires:  true,
				Effects:   func() int { return sweep.Count(membershipStored(t).By != "") },
				Interfere: func() { presenceEdit(t, membershipKey, `"note":"edited",`) },
				Works:     func(ctx context.Context) error { return membershipWorks(ctx, t, m) },
				Keys:      []string{membershipKey},
			}
		}},
		membershipRow("Member.Update", func(t *sweep.Trial, m *membership.Member[int], op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return m.Update(ctx, 1) }
			op.Repeat = op.Call
			op.Effects = func() int { return membershipStored(t).Meta }
		}),
		membershipRow("Member.Leave", func(t *sweep.Trial, m *membership.Member[int], op *sweep.Op) {
			op.Call, op.Repeat = m.Leave, m.Leave
			op.Effects = func() int { return sweep.Count(membershipStored(t).By == "") }
		}),
		membershipRow("Partitioner.Run", func(_ *sweep.Trial, m *membership.Member[int], op *sweep.Op) {
			var served atomic.Int32
			op.Call = func(ctx context.Context) error { return membershipServeOnce(ctx, m, &served) }
			op.Effects = func() int { return int(served.Load()) }
			op.Keys = append(op.Keys, sweep.Name+".shares", sweep.Name+".shares/"+membershipItem+"0")
		}),
	}
}

// membershipRow is an operation of a member that has joined.
func membershipRow(name string, complete func(*sweep.Trial, *membership.Member[int], *sweep.Op)) sweep.Row {
	return sweep.Row{Name: "membership." + name, Setup: func(t *sweep.Trial) sweep.Op {
		m, err := membership.Join(t.Ctx, t.Client, sweep.Name, membershipID, 0)
		require.NoError(t, err)
		op := sweep.Op{
			Resolves:  true,
			Interfere: func() { presenceEdit(t, membershipKey, `"note":"edited",`) },
			Works:     func(ctx context.Context) error { return membershipWorks(ctx, t, m) },
			Keys:      []string{membershipKey},
		}
		complete(t, m, &op)
		return op
	}}
}

// membershipServeOnce runs a partitioner until it has served its item, and counts that in served.
func membershipServeOnce(ctx context.Context, m *membership.Member[int], served *atomic.Int32) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	err := membership.NewPartitioner(m, []string{membershipItem}).Run(ctx, func(context.Context, *membership.Share) error {
		served.Add(1)
		stop()
		return nil
	})
	if served.Load() > 0 {
		return nil
	}
	return err
}

// membershipRecord is the value of a member's key, as docs/internals/keys.md describes it.
type membershipRecord struct {
	Meta   int
	Shares bool
	By     string
}

// membershipStored returns the subject's record, or the zero record.
func membershipStored(t *sweep.Trial) (r membershipRecord) {
	for _, kv := range t.Keys(membershipKey) {
		require.NoError(t, json.Unmarshal(kv.Value, &r))
	}
	return r
}

// membershipWorks serves an item, updates and leaves as m, or as a new member if m is nil or has left.
func membershipWorks(ctx context.Context, t *sweep.Trial, m *membership.Member[int]) (err error) {
	if m == nil || errors.Is(context.Cause(m.Context()), membership.ErrLeft) {
		if m, err = membership.Join(ctx, t.Client, sweep.Name, membershipID, 0, membership.WithWait()); err != nil {
			return err
		}
	}
	if err := errors.Join(membershipServeOnce(ctx, m, new(atomic.Int32)), m.Update(ctx, 7)); err != nil {
		return err
	}
	if r := membershipStored(t); r.Meta != 7 || r.Shares {
		return fmt.Errorf("after a run and an update, the record is %+v", r)
	}
	return m.Leave(ctx)
}

// presenceEdit inserts JSON fields into the value of an instance or a member, as an operator would, if the key exists.
func presenceEdit(t *sweep.Trial, key, fields string) {
	require.NoError(t, t.Other.Update(t.Ctx, func(tx *client.Tx) error {
		kv, err := tx.Get(key)
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		if err == nil {
			tx.Put(key, append([]byte("{"+fields), kv.Value[1:]...), client.KeepLease())
		}
		return err
	}))
}
