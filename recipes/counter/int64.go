package counter

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

var reporter = &report.Recipe{Name: hooks.Counter}

// Sentinel errors, for use with errors.Is.
var (
	// ErrOverflow: the result does not fit into 64 bits.
	ErrOverflow = errors.New("counter overflow")
	// ErrNotNumber means that the key holds something other than a number. A [*ValueError] has the value.
	ErrNotNumber = errors.New("value is not a number")
	// ErrName: the name is empty.
	ErrName = errors.New("counter name is empty")
)

// ValueError has the invalid value under a counter's key. It matches [ErrNotNumber].
type ValueError struct {
	Name  string
	Value []byte
}

// Error returns the name and the value.
func (e *ValueError) Error() string {
	return fmt.Sprintf("counter %q: %v: %.40q", e.Name, ErrNotNumber, e.Value)
}

// Is reports whether target is ErrNotNumber.
func (e *ValueError) Is(target error) bool { return target == ErrNotNumber }

// Int64 is a shared counter. All Int64 values with the same name, in any process, are the same counter. It is safe for
// concurrent use. The updates of one client wait for each other instead of conflicting.
type Int64 struct {
	client *client.Client
	name   string
	// dropsLease makes an update take the key off its lease. A Sequence sets it: if its key expired, numbers would repeat.
	dropsLease bool
	// last is the result of this object's last update, to be tried first; nil before. updates.turn protects it.
	last *number
}

// updates is what a client's concurrent updates of one name share.
type updates struct {
	// turn is full while an update runs, so that they do not conflict with each other. It protects last.
	turn chan struct{}
	last *number // the newest of their results; nil before
}

func newUpdates() *updates { return &updates{turn: make(chan struct{}, 1)} }

// number is a counter as it was at one revision, zero if it did not exist.
type number struct {
	value int64
	rev   client.Revision
	epoch uint64 // the client's; set only in the result of an update
}

// NewInt64 returns the named counter without contacting the cluster.
func NewInt64(c *client.Client, name string) *Int64 {
	return &Int64{client: c, name: name}
}

// Name returns the counter's name, which is its key.
func (n *Int64) Name() string { return n.name }

// Get returns the value and the revision of its last change, or 0 and 0 if the counter does not exist. It returns
// [ErrNotNumber] if the key holds other data. It is a request.
func (n *Int64) Get(ctx context.Context) (int64, client.Revision, error) {
	res, err := n.client.Get(ctx, n.name)
	if err != nil {
		return 0, 0, fmt.Errorf("get counter %q: %w", n.name, err)
	}
	got, err := n.parse(res.KVs)
	return got.value, got.rev, err
}

// Add adds d exactly once and returns the sum. If a response is lost, it determines the outcome within ctx, or within
// the client's RequestTimeout if ctx has no deadline. It is a request.
//
// After [ErrOverflow], [ErrNotNumber] or [client.ErrConflict] (every attempt conflicted), nothing was added. After
// [client.ErrUncertain], d may have been added.
func (n *Int64) Add(ctx context.Context, d int64) (int64, error) {
	return n.Update(ctx, func(v int64) (int64, error) { return sum(v, d) })
}

func sum(v, d int64) (int64, error) {
	if d > 0 && v > math.MaxInt64-d || d < 0 && v < math.MinInt64-d {
		return 0, fmt.Errorf("%w: %d + %d does not fit in an int64", ErrOverflow, v, d)
	}
	return v + d, nil
}

// errUnchanged ends an update that has nothing to write.
var errUnchanged = errors.New("value is another")

// CompareAndSwap sets the counter to new if it is old, and returns whether it was. A
// counter that does not exist is 0. Errors are those of [Int64.Add]. It is a request.
func (n *Int64) CompareAndSwap(ctx context.Context, old, new int64) (bool, error) {
	_, err := n.Update(ctx, func(v int64) (int64, error) {
		if v != old {
			return 0, errUnchanged
		}
		return new, nil
	})
	if errors.Is(err, errUnchanged) {
		return false, nil
	}
	return err == nil, err
}

// Update sets the counter to the result of f, exactly once, and returns the new value. f may run several times and must
// have no side effects. An error from f ends the update and is returned wrapped. Other errors are those of [Int64.Add].
// It is a request.
func (n *Int64) Update(ctx context.Context, f func(int64) (int64, error)) (int64, error) {
	out, err := n.update(ctx, func(_ *client.Tx, old number) (int64, error) { return f(old.value) })
	return out.value, err
}

// update is Update with the revisions. The first update of an epoch reads the key; later ones may not, and tx then has no
// revision.
func (n *Int64) update(ctx context.Context, f func(tx *client.Tx, old number) (int64, error)) (number, error) {
	if n.name == "" {
		return number{}, ErrName
	}
	all, release := shared.NewRef(n.client, n.name, shared.Config[updates]{New: newUpdates, Brief: true}).Hold()
	defer release()
	var guess *number
	var out number
	hasTurn := false
	defer func() {
		if hasTurn {
			<-all.turn
		}
	}()
	err := once(ctx, n.client, func(tx *client.Tx) error {
		if !hasTurn {
			select {
			case all.turn <- struct{}{}:
				hasTurn = true
				guess = cmp.Or(all.last, n.last)
			case <-tx.Context().Done(): // it has the client's timeout
				return fmt.Errorf("waiting for earlier updates: %w", retry.GaveUp(tx.Context(), n.client))
			}
		}
		epoch := n.client.Epoch() // the commit succeeds only in this epoch
		if guess != nil && guess.epoch != epoch {
			guess = nil
		}
		old, err := n.read(tx, guess)
		if err != nil {
			return err
		}
		v, err := f(tx, old)
		if err != nil && guess != nil {
			// What f does not like may be out of date.
			if old, err = n.read(tx, nil); err == nil {
				v, err = f(tx, old)
			}
		}
		if err != nil {
			return err
		}
		guess = nil // should this run again, it was wrong
		var opts []client.PutOption
		if old.rev != 0 && !n.dropsLease {
			opts = append(opts, client.KeepLease())
		}
		tx.Put(n.name, strconv.AppendInt(nil, v, 10), opts...)
		tx.AfterCommit(func(rev client.Revision) { out = number{value: v, rev: rev, epoch: epoch} })
		return nil
	})
	if err != nil {
		return number{}, fmt.Errorf("update counter %q: %w", n.name, err)
	}
	n.last = &out
	all.last = &out
	return out, nil
}

// read returns the number as the transaction sees it: what was seen last, if there is
// such a guess, on the condition that it still is.
func (n *Int64) read(tx *client.Tx, guess *number) (number, error) {
	if guess != nil {
		// The value too: a restored or re-created cluster uses revisions again.
		tx.If(client.ModRevision(n.name).Equal(guess.rev), client.Value(n.name).Equal(strconv.AppendInt(nil, guess.value, 10)))
		return *guess, nil
	}
	kv, err := tx.Get(n.name)
	switch {
	case errors.Is(err, client.ErrNotFound):
		return number{}, nil
	case err != nil:
		return number{}, err
	}
	return n.parse([]client.KV{kv})
}

// parse returns the number that a read has found.
func (n *Int64) parse(kvs []client.KV) (number, error) {
	if len(kvs) == 0 {
		return number{}, nil
	}
	v, err := strconv.ParseInt(string(kvs[0].Value), 10, 64)
	if err != nil {
		return number{}, &ValueError{Name: n.name, Value: bytes.Clone(kvs[0].Value)}
	}
	return number{value: v, rev: kvs[0].ModRevision}, nil
}

// Watch yields the value now and after each change. A value that is not a number is yielded as a [*ValueError], and
// does not end the loop. The loop ends with ctx's error or a permanent one. It is a wait.
func (n *Int64) Watch(ctx context.Context) iter.Seq2[int64, error] {
	return retry.Stream(ctx, n.client, func(yield func(int64, error) bool) {
		for kv, err := range changes(ctx, n.client, n.name) {
			var got number
			if err == nil && kv.ModRevision > 0 {
				got, err = n.parse([]client.KV{kv})
			}
			if !yield(got.value, err) {
				return
			}
		}
	})
}
