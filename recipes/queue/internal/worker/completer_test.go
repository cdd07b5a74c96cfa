package worker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// fixture is a completer whose transactions get their errors from a function of their keys.
type fixture struct {
	*completer
	written chan []string // the keys of each transaction that has got a response
	result  chan error    // of run
}

func startCompleter(t *testing.T, fail func(keys []string) error) *fixture {
	f := &fixture{written: make(chan []string, 100), result: make(chan error, 1)}
	f.completer = &completer{
		full: func(int, error) {}, omitted: func(error) {}, wake: wakeup.New(), waitForSpace: func() bool { return true },
		do: func(_ context.Context, txn schema.Txn) (*schema.Response, error) {
			return &schema.Response{Results: make([]schema.Result, len(txn.Then))}, fail(writtenKeys(&txn))
		},
		respond: func(requests []*scheduler.Request, _ []*schema.Response) {
			var keys []string
			for _, r := range requests {
				keys = append(keys, writtenKeys(&r.Txn)...)
			}
			f.written <- keys
		},
	}
	go func() { f.result <- f.run(t.Context()) }()
	return f
}

func writtenKeys(t *schema.Txn) (keys []string) {
	for _, op := range t.Then {
		if op.Txn != nil {
			keys = append(keys, writtenKeys(op.Txn)...)
		} else {
			keys = append(keys, op.Key)
		}
	}
	return keys
}

// submit adds a request for each operation, and lets the completer work.
func (f *fixture) submit(ops ...schema.Op) {
	var requests []*scheduler.Request
	for _, op := range ops {
		requests = append(requests, &scheduler.Request{Txn: schema.Txn{Then: []schema.Op{op}}})
	}
	f.add(requests)
	synctest.Wait()
}

func TestRequestsShareTheNextTransaction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		responses := make(chan error)
		f := startCompleter(t, func([]string) error { return <-responses })
		for _, key := range []string{"a", "b", "c"} {
			f.submit(schema.Delete(key))
		}
		responses <- nil
		responses <- client.ErrUncertain
		responses <- nil
		require.Equal(t, []string{"a"}, <-f.written)
		require.Equal(t, []string{"b", "c"}, <-f.written)
	})
}

func TestDeletionsPassWritesThatWaitForSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var freed atomic.Bool
		f := startCompleter(t, func(keys []string) error {
			if slices.Contains(keys, "claim") && !freed.Load() {
				return client.ErrNoSpace
			}
			return nil
		})
		f.submit(schema.Put("claim", nil), schema.Delete("a"))
		require.Equal(t, []string{"a"}, <-f.written)
		time.Sleep(time.Minute)
		f.submit(schema.Delete("b"))
		require.Equal(t, []string{"b"}, <-f.written)
		freed.Store(true)
		require.Equal(t, []string{"claim"}, <-f.written)
	})
}

func TestRejectedTransactionIsSplit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		rejected := errors.New("rejected")
		f := startCompleter(t, func(keys []string) error {
			if len(keys) > 1 || keys[0] == "invalid" {
				return rejected
			}
			return nil
		})
		f.submit(schema.Delete("a"), schema.Delete("b"), schema.Delete("invalid"))
		require.Equal(t, []string{"a"}, <-f.written)
		require.Equal(t, []string{"b"}, <-f.written)
		require.ErrorIs(t, <-f.result, rejected)
	})
}
