package queue_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
)

const recordQuota = 8 << 20

var recordedPayload = strings.Repeat("x", 7000)

// underEachQuota runs a test under a quota of the store, and under one of a prefix that covers all queues.
func underEachQuota(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Run("store", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) { test(t, rigWithServer(t, func(c *server.Config) { c.QuotaBytes = recordQuota })) })
	})
	t.Run("prefix", func(t *testing.T) {
		withRig(t, func(t *testing.T, r *rig) {
			r.Elapse(5 * time.Second) // the cluster version rises
			require.NoError(t, r.Client().SetQuota(t.Context(), "q/", recordQuota))
			test(t, r)
		})
	})
}

// fillToLimit calls add until a producer's limit refuses it, and returns how often it has succeeded.
func fillToLimit(t *testing.T, add func() error) (added int) {
	for ; ; added++ {
		if err := add(); err != nil {
			require.ErrorIs(t, err, client.ErrNoSpace)
			require.ErrorContains(t, err, "producers stop at 90 %")
			return added
		}
	}
}

func (p *process) fillToLimit() int {
	return fillToLimit(p.rig.t, func() error {
		_, err := p.Enqueue(p.rig.t.Context(), recordedPayload)
		return err
	})
}

// recordLarge adds so many pages of 7 KB to a queue's record, within the record's pace.
func (r *rig) recordLarge(q *queue.Queue[string], pages int) {
	for range pages {
		id, err := q.Enqueue(r.t.Context(), recordedPayload)
		require.NoError(r.t, err)
		require.NoError(r.t, q.Cancel(r.t.Context(), id))
		r.Elapse(100 * time.Millisecond)
	}
}

// The jobs become history and record within a moment, and nothing waits for a compaction.
func TestProducerRefillsRightAfterADrain(t *testing.T) {
	underEachQuota(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 1_000_000)
		before := p.fillToLimit()
		r.open().workOff(queue.WithConcurrency(64))
		require.InDelta(t, before, p.fillToLimit(), 5)
		require.Zero(t, p.pages())
	})
}

// idleRecords leaves three queues with a record each, and no worker.
func (r *rig) idleRecords() {
	c := r.Client()
	for _, name := range []string{"a", "a/b", "z"} {
		q, err := queue.Open[string](r.t.Context(), c, name)
		require.NoError(r.t, err)
		require.NoError(r.t, q.KeepFinished(r.t.Context(), time.Hour, 1000))
		r.recordLarge(q, 5)
	}
	// The search passes pages of other keys: results before a record, and keys that only resemble a record.
	for _, prefix := range []string{"q/a/r/0", "q/n/r/r/"} {
		for page := range 2 {
			txn := c.Txn()
			for i := range 100 {
				txn.Then(client.OpPut(fmt.Sprint(prefix, page, "-", i), nil))
			}
			_, err := txn.Commit(r.t.Context())
			require.NoError(r.t, err)
		}
	}
}

func (p *process) requireIdleRecords(pages int) {
	for _, name := range []string{"a", "a/b", "z"} {
		require.Equal(p.rig.t, pages, p.countKeys("q/"+name+"/r/r/"), name)
	}
	require.Equal(p.rig.t, 200, p.countKeys("q/a/r/0"))
	require.Equal(p.rig.t, 200, p.countKeys("q/n/r/r/"))
}

func TestOtherQueuesRecordsGiveWayToAProducer(t *testing.T) {
	underEachQuota(t, func(t *testing.T, r *rig) {
		r.idleRecords()
		p := r.open()
		p.requireIdleRecords(5)
		p.fillToLimit()
		p.requireIdleRecords(0)
		require.NotEmpty(t, r.log.Lines("deleted a queue's record of finished jobs"))
	})
}

func TestRecordsOutsideTheFullQuotaStay(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.idleRecords()
		require.NoError(t, r.Client().SetQuota(t.Context(), "q/q/", 1<<20))
		p := r.open()
		p.fillToLimit()
		p.requireIdleRecords(5)
	})
}

func TestRecordGivesWayToEveryKindOfProducer(t *testing.T) {
	for name, add := range map[string]func(context.Context, *process) error{
		"batch": func(ctx context.Context, p *process) error {
			_, err := p.EnqueueBatch(ctx, queue.Item[string]{Value: recordedPayload}, queue.Item[string]{Value: recordedPayload})
			return err
		},
		"transaction": func(ctx context.Context, p *process) error {
			return p.client.Update(ctx, func(tx *client.Tx) error {
				_, err := p.EnqueueTx(tx, recordedPayload)
				return err
			})
		},
		"topic": func(ctx context.Context, p *process) error {
			topic, err := pubsub.Open[string](ctx, p.client, "t", pubsub.Unlimited())
			if err == nil {
				_, err = topic.Publish(ctx, recordedPayload)
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := rigWithServer(t, func(c *server.Config) { c.QuotaBytes = recordQuota })
				p := r.keeping(time.Hour, 1000)
				r.recordLarge(p.Queue, 5)
				require.Equal(t, 5, p.pages())
				fillToLimit(t, func() error { return add(t.Context(), p) })
				require.Zero(t, p.pages())
			})
		})
	}
}

func TestRecordKeepsItsShareOfAQuota(t *testing.T) {
	underEachQuota(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 1000)
		r.recordLarge(p.Queue, 150)
		const share = recordQuota / 16 / 7400
		require.InDelta(t, share, p.pages(), share*0.3)
	})
}

func TestRecordKeepsItsPace(t *testing.T) {
	underEachQuota(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 1000)
		for range 60 {
			p.enqueue(recordedPayload)
		}
		p.workOff()
		const perSecond = recordQuota / 64 / 7000
		require.GreaterOrEqual(t, p.pages(), perSecond-1)
		require.LessOrEqual(t, p.pages(), 2*perSecond)
		require.Len(t, r.log.Lines("at most 1/64 of a quota a second"), 1)
	})
}

func TestRecordShrinksNearAQuota(t *testing.T) {
	underEachQuota(t, func(t *testing.T, r *rig) {
		p := r.keeping(time.Hour, 1000)
		r.recordLarge(p.Queue, 8)
		expired := p.enqueue("job", queue.TTL(time.Second))
		for i := range 6 {
			_, err := p.client.Put(t.Context(), fmt.Sprint("q/other", i), make([]byte, 1<<20))
			require.NoError(t, err)
		}
		r.Elapse(2 * time.Second)
		ids := append(p.cancelSome(1), expired, p.enqueue("job"))
		require.Equal(t, 8, p.pages())

		worker := r.open()
		worker.workOff()
		require.Empty(t, p.stillKept(ids))
		require.NotEmpty(t, r.log.Lines("left out of the record while 70 % of a quota are in use"))
		worker.work(func(context.Context, *queue.Job[string]) error { return nil })
		r.Elapse(6 * time.Second)
		require.Zero(t, p.pages())
	})
}
