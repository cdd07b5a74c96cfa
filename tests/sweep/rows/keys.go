package rows

import (
	"context"
	"errors"
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// Values of the key sweep.Name, as JSON strings.
const (
	ourValue   = `"ours"`
	theirValue = `"theirs"`
)

// errOf drops a call's result.
func errOf[T any](_ T, err error) error { return err }

// putKey writes a key as the other client.
func putKey(t *sweep.Trial, key, value string) client.Revision {
	res, err := t.Other.Put(t.Ctx, key, []byte(value))
	require.NoError(t, err)
	return res.Revision
}

// readKey reads a key as the other client. The result is zero if there is none.
func readKey(t *sweep.Trial, key string) client.KV {
	kv, err := t.Other.GetOne(t.Ctx, key)
	if !errors.Is(err, client.ErrNotFound) {
		require.NoError(t, err)
	}
	return kv
}

// writeOp is an operation that writes ourValue to the key sweep.Name. Its effects are the key's versions with that value,
// so a second write counts, and so does one that another client has overwritten.
func writeOp(t *sweep.Trial, call func(context.Context) error) sweep.Op {
	return sweep.Op{
		Call: call,
		Effects: func() (n int) {
			for kv := readKey(t, sweep.Name); kv.Version > 0; {
				n += sweep.Count(string(kv.Value) == ourValue)
				if kv.Version == 1 {
					break
				}
				var err error
				kv, err = t.Other.GetOne(t.Ctx, sweep.Name, client.AtRevision(kv.ModRevision-1))
				if errors.Is(err, client.ErrCompacted) { // by a restore
					break
				}
				require.NoError(t, err)
			}
			return n
		},
		Interfere: func() { putKey(t, sweep.Name, theirValue) },
		Recreate:  func() { t.DeleteAll(); putKey(t, sweep.Name, theirValue) },
		Works:     func(ctx context.Context) error { return errOf(t.Client.Delete(ctx, sweep.Name)) },
		Keeps:     []string{sweep.Name},
	}
}

// deleteOp is an operation that deletes the key sweep.Name, which exists.
func deleteOp(t *sweep.Trial, call func(context.Context) error) sweep.Op {
	created := readKey(t, sweep.Name).CreateRevision
	op := writeOp(t, call)
	op.Effects = func() int { return sweep.Count(readKey(t, sweep.Name).CreateRevision != created) }
	op.Keeps = nil
	return op
}

func keyRows() []sweep.Row {
	put := client.OpPut(sweep.Name, []byte(ourValue))
	write := func(name string, call func(context.Context, *client.Client) error) sweep.Row {
		return sweep.Row{Name: "client." + name, Setup: func(t *sweep.Trial) sweep.Op {
			return writeOp(t, func(ctx context.Context) error { return call(ctx, t.Client) })
		}}
	}
	change := func(name string, op func(*sweep.Trial, func(context.Context) error) sweep.Op,
		call func(context.Context, *client.Client, client.Revision) error,
	) sweep.Row {
		return sweep.Row{Name: "client." + name, Setup: func(t *sweep.Trial) sweep.Op {
			rev := putKey(t, sweep.Name, `"first"`)
			return op(t, func(ctx context.Context) error { return call(ctx, t.Client, rev) })
		}}
	}
	typed := func(c *client.Client) *client.Typed[string] { return client.NewTyped[string](c, "") }
	return []sweep.Row{
		write("Client.Put", func(ctx context.Context, c *client.Client) error {
			return errOf(c.Put(ctx, sweep.Name, []byte(ourValue)))
		}),
		write("Txn.Commit", func(ctx context.Context, c *client.Client) error { return errOf(c.Txn().Then(put).Commit(ctx)) }),
		write("GuardedTxn.Commit", func(ctx context.Context, c *client.Client) error {
			return errOf(c.Guarded(nil, client.Missing(sweep.Name)).Then(put).Commit(ctx))
		}),
		write("Typed.Put", func(ctx context.Context, c *client.Client) error { return errOf(typed(c).Put(ctx, sweep.Name, "ours")) }),
		write("Typed.Create", func(ctx context.Context, c *client.Client) error {
			return errOf(typed(c).Create(ctx, sweep.Name, "ours"))
		}),
		change("Typed.CompareAndSwap", writeOp, func(ctx context.Context, c *client.Client, rev client.Revision) error {
			return errOf(typed(c).CompareAndSwap(ctx, sweep.Name, rev, "ours"))
		}),
		change("Typed.Update", writeOp, func(ctx context.Context, c *client.Client, _ client.Revision) error {
			return errOf(typed(c).Update(ctx, sweep.Name, func(string, bool) (string, error) { return "ours", nil }, client.ExactlyOnce()))
		}),
		change("Client.Delete", deleteOp, func(ctx context.Context, c *client.Client, _ client.Revision) error {
			return errOf(c.Delete(ctx, sweep.Name))
		}),
		change("Typed.Delete", deleteOp, func(ctx context.Context, c *client.Client, _ client.Revision) error {
			return errOf(typed(c).Delete(ctx, sweep.Name))
		}),
		change("Typed.CompareAndDelete", deleteOp, func(ctx context.Context, c *client.Client, rev client.Revision) error {
			return typed(c).CompareAndDelete(ctx, sweep.Name, rev)
		}),
		updateRow("Client.Update"), updateRow("Client.Update/exactly once", client.ExactlyOnce()), commitRow(),
	}
}

// updateRow reads two keys that always have the same value, and writes both. A run of the function that sees them differ
// has read from two clusters. Each AfterCommit hook that runs must belong to a write.
func updateRow(name string, opts ...client.UpdateOption) sweep.Row {
	const twin, scratch = sweep.Name + "-twin", "scratch"
	staging := []string{"client.Typed.PutTx", "client.Typed.DeleteTx", "client.Tx.Put", "client.Tx.Delete"}
	return sweep.Row{Name: "client." + name, Covers: staging, Setup: func(t *sweep.Trial) sweep.Op {
		values, hooks := client.NewTyped[string](t.Client, ""), 0
		set := func(ctx context.Context, value string) error {
			return t.Client.Update(ctx, func(tx *client.Tx) error {
				a, errA := values.GetTx(tx, sweep.Name)
				b, errB := values.GetTx(tx, twin)
				for _, err := range []error{errA, errB} {
					if err != nil && !errors.Is(err, client.ErrNotFound) {
						return err
					}
				}
				require.Equal(t, a, b, "two reads of one run")
				tx.AfterCommit(func(client.Revision) { hooks++ })
				values.DeleteTx(tx, scratch)
				return errors.Join(values.PutTx(tx, sweep.Name, value), values.PutTx(tx, twin, value))
			}, opts...)
		}
		for i := range 2 {
			require.NoError(t, set(t.Ctx, strconv.Itoa(i)))
			t.RestorePoint()
		}
		op := writeOp(t, func(ctx context.Context) error {
			hooks = 0
			err := set(ctx, "ours")
			require.Equal(t, sweep.Count(err == nil), hooks, "runs of the AfterCommit hook")
			require.NotErrorIs(t, err, client.ErrFutureRevision)
			return err
		})
		op.Resolves = len(opts) > 0
		op.Interfere = func() {
			theirs := []byte(theirValue)
			require.NoError(t, errOf(t.Other.Txn().Then(client.OpPut(sweep.Name, theirs), client.OpPut(twin, theirs)).Commit(t.Ctx)))
		}
		op.Recreate = func() { t.DeleteAll(); op.Interfere() }
		op.Works = func(ctx context.Context) error { return set(ctx, "last") }
		return op
	}}
}

// commitRow commits again after an uncertain outcome, with a guard that fails once the first request has been applied.
func commitRow() sweep.Row {
	const receipt = sweep.Name + "-receipt"
	errApplied := errors.New("applied before")
	return sweep.Row{Name: "client.Tx.Commit", Setup: func(t *sweep.Trial) sweep.Op {
		var tx *client.Tx
		begin := func() {
			tx = t.Client.Begin(t.Ctx)
			tx.Require(errApplied, client.Missing(receipt))
			tx.Put(receipt, nil)
			tx.Put(sweep.Name, []byte(ourValue))
		}
		commit := func(ctx context.Context) error {
			_, err := tx.Commit(ctx)
			if err != nil && !errors.Is(err, client.ErrUncertain) { // the transaction has ended
				begin()
			}
			return err
		}
		again := func(ctx context.Context) error {
			if err := commit(ctx); !errors.Is(err, errApplied) {
				return err
			}
			return nil
		}
		begin()
		op := writeOp(t, func(ctx context.Context) error {
			err := commit(ctx)
			if errors.Is(err, client.ErrUncertain) && ctx.Err() == nil {
				return again(ctx)
			}
			return err
		})
		op.Resolves, op.Repeat = true, again
		return op
	}}
}
