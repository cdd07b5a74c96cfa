package barrier

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Latch releases its waiters once a number of distinct ids have been counted. Counts outlive the processes that made
// them. It has no state of its own and is safe for concurrent use.
type Latch struct {
	client *client.Client
	name   string
	count  string // holds the number; its last change is the latch's era
	done   string // prefix: a key for each id
	downs  string // its version counts the ids
	open   string // is there once the latch is open
	err    error  // what is wrong with the name; each call returns it
}

// NewLatch returns the named latch without contacting the cluster. If the name is invalid, every call returns
// [ErrName].
func NewLatch(c *client.Client, name string) *Latch {
	return &Latch{
		client: c, name: name,
		count: name + layout.LatchCountSuffix, done: name + layout.LatchDoneDir,
		downs: name + layout.LatchDownsSuffix, open: name + layout.LatchOpenSuffix,
		err: layout.CheckBarrierName(ErrName, name),
	}
}

// Name returns the latch's name.
func (l *Latch) Name() string { return l.name }

// Init creates the latch for n counts, and reports whether it did. An existing latch is left unchanged, with a warning
// if it has another count or is already open: to use a name for another run, call [Latch.Reset] or [Latch.Delete] first.
// It returns [ErrParties] if n is below 1. It is a request.
func (l *Latch) Init(ctx context.Context, n int) (bool, error) {
	if l.err != nil {
		return false, l.err
	}
	if n < 1 {
		return false, fmt.Errorf("init latch %q: %w: %d; must be at least 1", l.name, ErrParties, n)
	}
	made := false
	open := false
	var stored string
	err := l.client.Update(ctx, func(tx *client.Tx) error {
		made = false
		kv, err := tx.Get(l.count)
		if err == nil {
			stored = string(kv.Value)
			open, err = l.isOpen(tx)
			return err
		}
		if !errors.Is(err, client.ErrNotFound) {
			return err
		}
		tx.Put(l.count, strconv.AppendInt(nil, int64(n), 10))
		for _, op := range l.clearCounts() { // those of a latch whose target was deleted by hand
			tx.Stage(op)
		}
		tx.AfterCommit(func(client.Revision) { made = true })
		return nil
	}, client.ExactlyOnce())
	if err != nil {
		return false, fmt.Errorf("init latch %q: %w", l.name, err)
	}
	if made {
		return true, nil
	}
	log := reporter.For(l.client, l.name).Log
	if count, err := strconv.Atoi(stored); err == nil && count != n {
		log.Warn("latch has another count than Init gives; keeping it, use Delete to make it again", "stored", count, "given", n)
	}
	if open {
		log.Warn("latch is already open at Init, so Wait returns at once; use Reset or Delete before another run")
	}
	return false, nil
}

func (l *Latch) isOpen(tx *client.Tx) (bool, error) {
	_, err := tx.Get(l.open)
	if errors.Is(err, client.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

func (l *Latch) clearCounts() []client.Op {
	return []client.Op{client.OpDelete(l.done, client.Prefix()), client.OpDelete(l.downs), client.OpDelete(l.open)}
}

// Delete deletes the latch with its counts, so that Init can make it again, with any target. Waiters then wait for that
// latch. It does nothing if the latch does not exist. It is a request.
func (l *Latch) Delete(ctx context.Context) error {
	if l.err != nil {
		return l.err
	}
	if err := l.deleteOnce(ctx); err != nil {
		return fmt.Errorf("delete latch %q: %w", l.name, err)
	}
	return nil
}

// deleteOnce deletes the latch as it is now. A request that is repeated or arrives late spares one that was made again since.
func (l *Latch) deleteOnce(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, l.client)
	defer cancel()
	kv, epoch, err := readKey(ctx, l.client, l.count)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return retry.Do(ctx, func() error {
		_, err := l.client.Txn().InEpoch(epoch).
			If(client.CreateRevision(l.count).Equal(kv.CreateRevision)).Then(client.OpDelete(l.count)).Then(l.clearCounts()...).
			Commit(ctx)
		return err
	})
}

// errLatchReplaced is why a count whose response was lost is not repeated.
var errLatchReplaced = errors.New("the latch was reset or made again meanwhile")

// CountDown counts id unless it was already counted, and returns how many counts remain; zero means that the latch is
// open. It is idempotent, so call it again after ErrUncertain or a crash. One call never counts both before and after a
// reset. If it is deferred directly, a panic counts nothing and is logged. It is a request.
//
// It returns [ErrName] if id is empty, contains "/" or is longer than 512 bytes, and [client.ErrNotFound] if the latch
// does not exist.
func (l *Latch) CountDown(ctx context.Context, id string) (left int, err error) {
	if l.err != nil {
		return 0, l.err
	}
	if err := layout.CheckName(ErrName, id, layout.RequireSegment, layout.RequireMaxBytes(layout.LatchIDBytesMax)); err != nil {
		return 0, fmt.Errorf("count down latch %q: id: %w", l.name, err)
	}
	if callback.DeferredInPanic() {
		return 0, refuseInPanic(l.client, l.name)
	}
	ctx, cancel := retry.Bounded(ctx, l.client)
	defer cancel()
	var uncertain *latchState // the latch in which an earlier attempt may have counted
	err = retry.Do(ctx, func() error {
		for {
			state, err := l.read(ctx)
			if err != nil {
				return err
			}
			if uncertain != nil && (state.era != uncertain.era || state.epoch != uncertain.epoch) {
				return errLatchReplaced
			}
			var again bool
			if left, again, err = l.tryCountDown(ctx, id, state); errors.Is(err, client.ErrUncertain) {
				uncertain = &state
			}
			if !again {
				return err
			}
		}
	})
	if err != nil {
		return 0, fmt.Errorf("count down latch %q: %w", l.name, err)
	}
	return left, nil
}

// tryCountDown counts the id in the era of state. again says that the era has
// changed meanwhile.
//
// The last id opens the latch, in its own transaction, so there is no moment at which
// all are counted and it is not open. No condition can count keys; but the version of a
// key counts its changes, and the ids' keys are only made together with one.
func (l *Latch) tryCountDown(ctx context.Context, id string, state latchState) (left int, again bool, err error) {
	if state.open {
		return 0, false, nil
	}
	last := client.OpTxn([]client.Compare{client.Version(l.downs).Equal(state.n - 1)}, []client.Op{client.OpPut(l.open, []byte(id))}, nil)
	res, err := l.client.Txn().InEpoch(state.epoch).
		If(client.ModRevision(l.count).Equal(state.era)).
		Then(client.OpTxn(
			[]client.Compare{client.Missing(l.done + id)},
			[]client.Op{client.OpPut(l.done+id, nil), client.OpPut(l.downs, []byte(id)), last}, nil),
			client.OpGet(l.downs)).
		Commit(ctx)
	if err != nil || !res.Succeeded {
		return 0, err == nil, err
	}
	if kvs := res.Results[1].Get.KVs; len(kvs) > 0 {
		state.counts = kvs[0].Version
	}
	return state.left(), false, nil
}

// Wait returns when the latch is open, and also waits for a latch that does not exist yet. It outlasts outages, and
// fails only with ctx's error or a permanent one. It is a wait.
func (l *Latch) Wait(ctx context.Context) error {
	if l.err != nil {
		return l.err
	}
	span := reporter.Wait(ctx, l.client, l.name)
	err := awaitKey(ctx, l.client, follow.Config{Key: l.open, Read: l.readOpen}, client.EventPut)
	err = span.End(err)
	if err != nil {
		return fmt.Errorf("wait for latch %q: %w", l.name, err)
	}
	return nil
}

// readOpen reads the key that says that the latch is open. That of a latch whose target was deleted does not count.
func (l *Latch) readOpen(ctx context.Context) (*client.GetResult, error) {
	res, err := l.client.Txn().If(client.Exists(l.count)).Then(client.OpGet(l.open)).Commit(ctx)
	if err != nil {
		return nil, err
	}
	open := &client.GetResult{Revision: res.Revision}
	if res.Succeeded {
		open.KVs = res.Results[0].Get.KVs
	}
	return open, nil
}

// Reset closes the latch and clears its counts, including those in flight. The target stays the same. It returns
// [client.ErrNotFound] if the latch does not exist. It is a request.
func (l *Latch) Reset(ctx context.Context) error {
	if l.err != nil {
		return l.err
	}
	ctx, cancel := retry.Bounded(ctx, l.client)
	defer cancel()
	var state latchState
	err := retry.Do(ctx, func() (err error) {
		state, err = l.read(ctx)
		return err
	})
	if err == nil {
		// If the era has changed, this request or another caller's has reset the latch.
		// So the request may be repeated, and may arrive late.
		err = retry.Do(ctx, func() error {
			_, err := l.client.Txn().InEpoch(state.epoch).
				If(client.ModRevision(l.count).Equal(state.era)).
				Then(client.OpPut(l.count, strconv.AppendInt(nil, state.n, 10))).Then(l.clearCounts()...).
				Commit(ctx)
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("reset latch %q: %w", l.name, err)
	}
	return nil
}

// latchState is a latch as it was at one revision.
type latchState struct {
	n, counts int64
	era       client.Revision
	epoch     uint64 // of the client
	open      bool
}

func (s *latchState) left() int {
	if s.open {
		return 0
	}
	return int(max(0, s.n-s.counts))
}

func (l *Latch) read(ctx context.Context) (latchState, error) {
	epoch := l.client.Epoch()
	res, err := l.client.Txn().Then(client.OpGet(l.count), client.OpGet(l.downs), client.OpGet(l.open, client.CountOnly())).Commit(ctx)
	if err != nil {
		return latchState{}, err
	}
	kvs := res.Results[0].Get.KVs
	if len(kvs) == 0 {
		return latchState{}, fmt.Errorf("key %q: %w", l.count, client.ErrNotFound)
	}
	n, err := strconv.ParseInt(string(kvs[0].Value), 10, 64)
	if err != nil || n < 1 {
		return latchState{}, &ConflictError{Name: l.name, Theirs: "unrecognized data", Ours: "a latch"}
	}
	s := latchState{n: n, era: kvs[0].ModRevision, epoch: epoch, open: res.Results[2].Get.Count > 0}
	if downs := res.Results[1].Get.KVs; len(downs) > 0 {
		s.counts = downs[0].Version
	}
	return s, nil
}
