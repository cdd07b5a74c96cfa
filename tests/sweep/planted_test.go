package sweep_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// defect is an operation that writes the key sweep.Name once, and is wrong only under one fault.
type defect struct {
	name, fault, failure string
	// plant changes a correct operation. The effects are the versions of the key.
	plant func(t *sweep.Trial, op *sweep.Op)
}

// onError plants a reaction to an error of the operation.
func onError(target error, react func(ctx context.Context, t *sweep.Trial) error) func(*sweep.Trial, *sweep.Op) {
	return func(t *sweep.Trial, op *sweep.Op) {
		op.Call = func(ctx context.Context) error {
			err := write(ctx, t.Client, sweep.Name)
			if errors.Is(err, target) {
				return react(ctx, t)
			}
			return err
		}
	}
}

func write(ctx context.Context, c *client.Client, key string, opts ...client.PutOption) error {
	_, err := c.Put(ctx, key, nil, opts...)
	return err
}

func succeed(context.Context, *sweep.Trial) error { return nil }

// lookAtKey takes the key's existence for the outcome.
func lookAtKey(ctx context.Context, t *sweep.Trial) error {
	_, err := t.Client.GetOne(ctx, sweep.Name)
	return err
}

func writeAndReadThePast(ctx context.Context, t *sweep.Trial) error {
	_, err := t.Client.Txn().Then(client.OpPut(sweep.Name, nil), client.OpGet(sweep.Name, client.AtRevision(1))).Commit(ctx)
	return err
}

var defects = []defect{
	{"repeats a write", "response-lost", "2 effects", onError(client.ErrUncertain, func(ctx context.Context, t *sweep.Trial) error {
		return write(ctx, t.Client, sweep.Name)
	})},
	{"hides the uncertainty", "response-lost", "1 effects", onError(client.ErrUncertain, func(context.Context, *sweep.Trial) error {
		return errors.New("failed")
	})},
	{"assumes success", "request-lost", "0 effects", onError(client.ErrUncertain, succeed)},
	{"does not resolve as documented", "request-lost", "must succeed", func(_ *sweep.Trial, op *sweep.Op) { op.Resolves = true }},
	{"overlooks a request in flight", "request-late", "1 effects", onError(client.ErrUncertain, lookAtKey)},
	{"takes another client's write for its own", "other-writer,request-lost", "0 effects", func(t *sweep.Trial, op *sweep.Op) {
		onError(client.ErrUncertain, lookAtKey)(t, op)
		versions, theirs := op.Effects, new(atomic.Int64)
		op.Effects = func() int { return versions() - int(theirs.Load()) }
		op.Interfere = func() { require.NoError(t, write(t.Ctx, t.Other, sweep.Name)); theirs.Add(1) }
	}},
	{"is not safe to repeat", "deadline,response-lost", "2 effects", func(_ *sweep.Trial, op *sweep.Op) { op.Repeat = op.Call }},
	{"meets its own cleanup", "gave-up,response-slow", "the call that was repeated at once", undoInTheBackground},
	{"ignores a full store", "store-full", "0 effects", onError(client.ErrNoSpace, succeed)},
	{"leaves a key after an error", "store-full", "left behind", func(t *sweep.Trial, op *sweep.Op) {
		call := op.Call
		op.Call = func(ctx context.Context) error {
			if err := errors.Join(write(ctx, t.Client, "scratch"), call(ctx)); err != nil {
				return err
			}
			_, err := t.Client.Delete(ctx, "scratch")
			return err
		}
	}},
	{"reads the past in a write", "request-lost", "reads at a revision", onError(client.ErrUncertain, writeAndReadThePast)},
	{"keeps a lost lease", "session-lost", "no longer works", keepLease},
	{"keeps a lease of another cluster", "recreated", "no longer works", keepLease},
	{"keeps a lease that a restore has undone", "restored", "no longer works", keepLease},
	{"trusts what it has read", "object-recreated", "no longer works", func(t *sweep.Trial, op *sweep.Op) {
		require.NoError(t, write(t.Ctx, t.Client, sweep.Name+"-settings"))
		op.Works = func(ctx context.Context) error {
			return write(ctx, t.Client, sweep.Name+"-settings", client.KeepValue())
		}
	}},
	{"deletes by a bare prefix", "busy-neighbors", "unrelated key", func(t *sweep.Trial, op *sweep.Op) {
		op.Works = func(ctx context.Context) error {
			_, err := t.Client.Delete(ctx, sweep.Name, client.Prefix())
			return err
		}
	}},
}

// undoInTheBackground plants a try that deletes its key after it has returned an error.
func undoInTheBackground(t *sweep.Trial, op *sweep.Op) {
	op.Acquires = true
	op.Call = func(ctx context.Context) error {
		res, err := t.Client.Txn().If(client.Missing(sweep.Name)).Then(client.OpPut(sweep.Name, nil)).Commit(ctx)
		if err != nil {
			t.Go(func() { _, _ = t.Client.Delete(t.Ctx, sweep.Name) })
			return err
		}
		if !res.Succeeded {
			return errors.New("the key is taken")
		}
		return nil
	}
}

func keepLease(t *sweep.Trial, op *sweep.Op) {
	t.RestorePoint()
	s, err := t.Client.Session(t.Ctx)
	require.NoError(t, err)
	op.Works = func(ctx context.Context) error { return write(ctx, t.Client, sweep.Name, client.WithLease(s.ID())) }
}

func (d defect) setup(t *sweep.Trial) sweep.Op {
	call := func(ctx context.Context) error { return write(ctx, t.Client, sweep.Name) }
	op := sweep.Op{Call: call, Works: call, Keeps: []string{sweep.Name}, Effects: func() int {
		kv, _ := t.Other.GetOne(t.Ctx, sweep.Name) // a missing key has version 0
		return int(kv.Version)
	}}
	d.plant(t, &op)
	return op
}

func TestSweepFindsPlantedDefects(t *testing.T) {
	for _, d := range defects {
		t.Run(d.name, func(t *testing.T) {
			table := []sweep.Row{{Name: d.name, Setup: d.setup}}
			counted := sweep.CountRequests(t, inProcess, table)
			require.Empty(t, counted[0].Failure, "without a fault")
			fault := sweep.Faults[slices.IndexFunc(sweep.Faults, func(f sweep.Fault) bool { return f.Name == d.fault })]
			var failures strings.Builder
			for _, r := range sweep.Inject(t, inProcess, table, counted, fault) {
				failures.WriteString(r.Failure)
			}
			require.Contains(t, failures.String(), d.failure)
		})
	}
}
