package clienttest

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// step is one call, made directly or in a transaction. Both return what the call has read.
type step struct {
	name   string
	direct func(c *client.Client) (string, error)
	staged func(tx *client.Tx) (string, error)
}

// stepper draws steps.
type stepper struct {
	*harness
	rand   *rand.Rand
	leases []client.LeaseID
	buffer []byte // of every value
}

func (s *stepper) key() string { return []string{"a", "a/1", "a/2", "b", "c"}[s.rand.IntN(5)] }

func (s *stepper) next() step {
	return []func() step{s.put, s.put, s.put, s.delete, s.get, s.list}[s.rand.IntN(6)]()
}

func (s *stepper) put() step {
	key, value := s.key(), fmt.Sprint(s.rand.IntN(1000))
	var opts []client.PutOption
	var names []string
	add := func(name string, o client.PutOption) {
		names = append(names, name)
		opts = append(opts, o)
	}
	invalid := s.rand.IntN(20) == 0 // allows options that contradict each other
	if s.rand.IntN(4) == 0 {
		add("KeepValue", client.KeepValue())
		if !invalid {
			value = ""
		}
	}
	keepLease := s.rand.IntN(4) == 0
	if keepLease {
		add("KeepLease", client.KeepLease())
	}
	if n := s.rand.IntN(4); n < len(s.leases) && (!keepLease || invalid) {
		add(fmt.Sprint("WithLease", n), client.WithLease(s.leases[n]))
	}
	if s.rand.IntN(4) == 0 {
		add("PrevKV", client.PrevKV())
	}
	return step{
		name: fmt.Sprintf("put %s %q %v", key, value, names),
		direct: func(c *client.Client) (string, error) {
			_, err := c.Put(s.Ctx, key, append(s.buffer[:0], value...), opts...)
			return "", err
		},
		staged: func(tx *client.Tx) (string, error) {
			tx.Put(key, append(s.buffer[:0], value...), opts...)
			return "", nil
		},
	}
}

func (s *stepper) delete() step {
	key := s.key()
	return step{
		name: "delete " + key,
		direct: func(c *client.Client) (string, error) {
			_, err := c.Delete(s.Ctx, key)
			return "", err
		},
		staged: func(tx *client.Tx) (string, error) {
			tx.Delete(key)
			return "", nil
		},
	}
}

func (s *stepper) get() step {
	key := s.key()
	found := func(kv client.KV, err error) (string, error) {
		if errors.Is(err, client.ErrNotFound) {
			return "", nil
		}
		return consume([]client.KV{kv}), err
	}
	return step{
		name:   "get " + key,
		direct: func(c *client.Client) (string, error) { return found(c.GetOne(s.Ctx, key)) },
		staged: func(tx *client.Tx) (string, error) { return found(tx.Get(key)) },
	}
}

func (s *stepper) list() step {
	key, end, kind, limit := s.key(), s.key(), s.rand.IntN(4), s.rand.Int64N(4)
	get, list := []client.GetOption{client.Limit(limit)}, []client.ListOption{client.Limit(limit)}
	if over := []client.RangeOption{client.Prefix(), client.FromKey(), client.Range(end)}; kind < len(over) {
		get = append(get, over[kind])
		list = append(list, over[kind])
	}
	return step{
		name: fmt.Sprintf("list %s %s limit %d", key, []string{"prefix", "from", "to " + end, "alone"}[kind], limit),
		direct: func(c *client.Client) (string, error) {
			res, err := c.Get(s.Ctx, key, get...)
			if err != nil {
				return "", err
			}
			return consume(res.KVs), nil
		},
		staged: func(tx *client.Tx) (string, error) {
			kvs, err := tx.List(key, list...)
			return consume(kvs), err
		},
	}
}

// consume returns the keys, values and leases, and then overwrites the values, as their owner may.
func consume(kvs []client.KV) string {
	var b strings.Builder
	for _, kv := range kvs {
		fmt.Fprintf(&b, "%s=%s@%v ", kv.Key, kv.Value, kv.Lease)
		clear(kv.Value)
	}
	return b.String()
}

func (s *stepper) store(c *client.Client) string {
	res, err := c.Get(s.Ctx, "", client.Prefix())
	require.NoError(s.T, err)
	return consume(res.KVs)
}

// Random calls read and store the same in a transaction as outside one. If one of them is refused, so is the transaction.
func testTxLikeDirectCalls(t *testing.T, h *harness) {
	s := &stepper{harness: h, buffer: make([]byte, 0, 8)}
	for range 2 {
		lease, err := h.Client.Grant(h.Ctx, time.Hour)
		require.NoError(t, err)
		s.leases = append(s.leases, lease.ID)
		defer func() { require.NoError(t, h.Client.Revoke(h.Ctx, lease.ID)) }()
	}
	direct, staged := h.Client.Namespace("direct/"), h.Client.Namespace("staged/")
	for seed := range uint64(testrun.Size(80, 80, 400)) { // each goes on with the keys that the last has left
		s.rand = rand.New(rand.NewPCG(seed, 0))
		s.compare(direct, staged, fmt.Sprint("seed ", seed))
	}
}

// compare applies the same steps to both namespaces.
func (s *stepper) compare(direct, staged *client.Client, history string) {
	var steps []step
	var want []string
	var refused error
	for len(steps) < 8 && refused == nil {
		next := s.next()
		var read string
		read, refused = next.direct(direct)
		steps = append(steps, next)
		want = append(want, read)
		history += "; " + next.name
	}
	apply := func(steps []step) error {
		return staged.Update(s.Ctx, func(tx *client.Tx) error {
			for i, step := range steps {
				read, err := step.staged(tx)
				if err != nil {
					return err
				}
				require.Equal(s.T, want[i], read, "step %d of %s", i, history)
			}
			return nil
		})
	}
	if refused != nil {
		var kind *client.Error
		require.ErrorAs(s.T, refused, &kind, history)
		require.ErrorIs(s.T, apply(steps), kind.Kind, history)
		steps = steps[:len(steps)-1]
	}
	require.NoError(s.T, apply(steps), history)
	require.Equal(s.T, s.store(direct), s.store(staged), history)
}

// A write in AfterCommit is reported, and the transaction still counts as applied.
func testWriteAfterCommit(t *testing.T, h *harness) {
	var log logtest.Recorder
	c := h.NewClient(client.Config{Logger: log.Logger(slog.LevelError)})
	nested := false
	require.NoError(t, c.Update(h.Ctx, func(tx *client.Tx) error {
		tx.Put("first", []byte("1"))
		tx.AfterCommit(func(client.Revision) {
			tx.Put("late", nil)
			tx.Delete("first")
			tx.Stage(client.OpPut("late", nil))
			require.ErrorContains(t, client.NewTyped[int](c, "").PutTx(tx, "late", 1), "has ended")
			tx.AfterCommit(func(client.Revision) { nested = true })
		})
		return nil
	}))
	require.True(t, nested)
	require.Equal(t, "first", h.keys("", client.Prefix()))
	lines := log.Lines("")
	require.Len(t, lines, 4)
	require.Contains(t, lines[0], "late")
}
