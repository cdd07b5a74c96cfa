package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"iter"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/outbox"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// box is the outbox of a queue or a topic.
type box interface {
	Run(ctx context.Context) error
	Stats(ctx context.Context) (outbox.Stats, error)
	add(ctx context.Context, tx outbox.Tx, value string) error
	// stored returns the values in the queue or topic.
	stored() []string
	// consume calls handle for each value. Those of add come one at a time, in the destination's order.
	consume(ctx context.Context, handle func(value string, header map[string]string)) error
}

// opener opens the same destination with any rig's client and database.
type opener func(*rig) box

type queueBox struct {
	*outbox.Queue[[]byte]
	jobs *queue.Queue[[]byte]
	rig  *rig
}

func (r *rig) queue(name string, opts ...queue.Option) queueBox {
	r.Helper()
	jobs, err := queue.Open[[]byte](r.ctx, r.client, name, append(opts, queue.WithCodec(client.Raw()))...)
	require.NoError(r, err)
	opened, err := outbox.OpenQueue(r.ctx, r.db, jobs)
	require.NoError(r, err)
	return queueBox{Queue: opened, jobs: jobs, rig: r}
}

func (b queueBox) add(ctx context.Context, tx outbox.Tx, value string) error {
	return b.Enqueue(ctx, tx, []byte(value), queue.Group("all"))
}

// commit enqueues a job in a transaction of its own.
func (b queueBox) commit(value string, opts ...queue.EnqueueOption) {
	b.rig.Helper()
	tx := b.rig.begin(b)
	require.NoError(b.rig, b.Enqueue(b.rig.ctx, tx, []byte(value), opts...))
	require.NoError(b.rig, tx.Commit())
}

func (b queueBox) items() []queue.Info {
	return collect(b.rig, b.jobs.Items(b.rig.ctx, queue.Filter{}))
}

func (b queueBox) stored() (values []string) {
	for _, job := range b.items() {
		values = append(values, string(job.Payload))
	}
	return values
}

func (b queueBox) consume(ctx context.Context, handle func(string, map[string]string)) error {
	return b.jobs.Run(ctx, func(_ context.Context, job *queue.Job[[]byte]) error {
		handle(string(job.Value), job.Header)
		return nil
	})
}

// ungrouped is a queueBox whose jobs have no group, so that no transaction waits for another on MySQL.
type ungrouped struct{ queueBox }

func (b ungrouped) add(ctx context.Context, tx outbox.Tx, value string) error {
	return b.Enqueue(ctx, tx, []byte(value))
}

type topicBox struct {
	*outbox.Topic[[]byte]
	messages *pubsub.Topic[[]byte]
	rig      *rig
}

func (r *rig) topic(name string, opts ...pubsub.Option) topicBox {
	r.Helper()
	messages, err := pubsub.Open[[]byte](r.ctx, r.client, name, append(opts, pubsub.Unlimited(), pubsub.WithCodec(client.Raw()))...)
	require.NoError(r, err)
	opened, err := outbox.OpenTopic(r.ctx, r.db, messages)
	require.NoError(r, err)
	return topicBox{Topic: opened, messages: messages, rig: r}
}

func (b topicBox) add(ctx context.Context, tx outbox.Tx, value string) error {
	return b.Publish(ctx, tx, []byte(value), pubsub.Key("all"))
}

// commit publishes a message in a transaction of its own.
func (b topicBox) commit(value string, opts ...pubsub.PublishOption) {
	b.rig.Helper()
	tx := b.rig.begin(b)
	require.NoError(b.rig, b.Publish(b.rig.ctx, tx, []byte(value), opts...))
	require.NoError(b.rig, tx.Commit())
}

func (b topicBox) items() []*pubsub.Msg[[]byte] {
	return collect(b.rig, b.messages.Retained(b.rig.ctx, pubsub.Earliest()))
}

func (b topicBox) stored() (values []string) {
	for _, message := range b.items() {
		values = append(values, string(message.Value))
	}
	return values
}

func (b topicBox) consume(ctx context.Context, handle func(string, map[string]string)) error {
	handler := func(_ context.Context, message *pubsub.Msg[[]byte]) error {
		handle(string(message.Value), message.Header)
		return nil
	}
	err := b.messages.Group("readers").Run(ctx, handler, pubsub.From(pubsub.Earliest()))
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func collect[T any](r *rig, items iter.Seq2[T, error]) (all []T) {
	for item, err := range items {
		require.NoError(r, err)
		all = append(all, item)
	}
	return all
}

// begin adds values in a new transaction, and leaves it open.
func (r *rig) begin(b box, values ...string) *sql.Tx {
	r.Helper()
	tx, err := r.db.BeginTx(r.ctx, nil)
	require.NoError(r, err)
	for _, value := range values {
		require.NoError(r, b.add(r.ctx, tx, value))
	}
	return tx
}

// commit adds values in one transaction, and returns them.
func (r *rig) commit(b box, values ...string) []string {
	r.Helper()
	require.NoError(r, r.begin(b, values...).Commit())
	return values
}

// drain runs a relay until no row waits.
func (r *rig) drain(b box) {
	r.Helper()
	stop := r.start(b.Run)
	r.awaitWaiting(0)
	stop()
}

// requireStored checks that the destination has exactly these values, in any order.
func (r *rig) requireStored(b box, want ...string) {
	r.Helper()
	require.Equal(r, slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(b.stored())))
}

// handle runs a handler until it has got n values, and returns them in order.
func (r *rig) handle(b box, n int) []string {
	r.Helper()
	var handled events[string]
	stop := r.start(func(ctx context.Context) error {
		return b.consume(ctx, func(value string, _ map[string]string) { handled.add(value) })
	})
	r.await("all values are handled", func() bool { return len(handled.all()) >= n })
	stop()
	return handled.all()
}

func (r *rig) stats(b box) outbox.Stats {
	r.Helper()
	stats, err := b.Stats(r.ctx)
	require.NoError(r, err)
	return stats
}
