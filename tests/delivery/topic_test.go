//go:build integration

package delivery

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const (
	topicName = "events"
	groupName = "billing"
)

func TestTopic(t *testing.T) { runSeeds(t, openTopic) }

// messages is the recipe of TestTopic.
type messages struct {
	random  *random // of the sender and the operator
	ledger  *ledger
	handler *handler

	senderClient     *client.Client
	sender, operator *pubsub.Topic[item]
	// batchPercent is the chance that a member uses Batches instead of Run.
	batchPercent int
}

func openTopic(r *run) recipe {
	r.handler.discard = pubsub.Discard
	r.handler.snooze = pubsub.Snooze
	ctx := r.t.Context()
	operator, err := pubsub.Open[item](ctx, r.admin, topicName, pubsub.WithPartitions(r.random.between(1, 5)), pubsub.Interest())
	require.NoError(r.t, err)
	require.NoError(r.t, operator.Group(groupName).Seek(ctx, pubsub.Earliest()))
	senderClient := r.newProcess().client
	sender, err := pubsub.Open[item](ctx, senderClient, topicName)
	require.NoError(r.t, err)
	return &messages{
		random: r.random.split(), ledger: r.ledger, handler: r.handler,
		senderClient: senderClient, sender: sender, operator: operator, batchPercent: pick(r.random, 0, 0, 50, 100),
	}
}

func (m *messages) next() item { return m.ledger.next(fmt.Sprint("key-", m.random.between(1, 30))) }

func (m *messages) send(ctx context.Context, packed, single int) {
	m.sendPacked(ctx, packed)
	for range single {
		if m.random.oneIn(3) {
			m.sendInTx(ctx, m.next(), m.next())
			continue
		}
		it := m.next()
		if _, err := m.sender.Publish(ctx, it, pubsub.Key(it.Key)); err == nil {
			m.ledger.acknowledge(it)
		}
	}
}

func (m *messages) sendPacked(ctx context.Context, n int) {
	publisher := m.sender.Publisher()
	pending := make(map[item]*pubsub.Pending)
	for range n {
		it := m.next()
		if p, err := publisher.Publish(ctx, it, pubsub.Key(it.Key)); err == nil {
			pending[it] = p
		}
	}
	_ = publisher.Close(ctx) // each Pending has its error
	for it, p := range pending {
		if _, err := p.Wait(ctx); err == nil {
			m.ledger.acknowledge(it)
		}
	}
}

func (m *messages) sendInTx(ctx context.Context, items ...item) {
	publish := func(tx *client.Tx) error {
		for _, it := range items {
			if err := m.sender.PublishTx(tx, it, pubsub.Key(it.Key)); err != nil {
				return err
			}
		}
		return nil
	}
	if m.senderClient.Update(ctx, publish, client.ExactlyOnce()) != nil {
		return
	}
	for _, it := range items {
		m.ledger.acknowledge(it)
	}
}

func (m *messages) operate(ctx context.Context) {
	group := m.operator.Group(groupName)
	switch m.random.between(1, 6) {
	case 1:
		_, _ = m.operator.Trim(ctx)
	case 2:
		letters, _ := group.DeadPage(ctx, pubsub.Offset{}, 2)
		for _, letter := range letters {
			_ = group.Redrive(ctx, letter)
		}
	}
}

func (m *messages) backlog(ctx context.Context) (string, error) {
	lag, err := m.operator.Group(groupName).Lag(ctx)
	if lag.Trimmed != 0 || lag.TrimmedUnknown {
		return "", fmt.Errorf("no loss: messages were trimmed before the group had handled them: %+v", lag)
	}
	if err != nil || lag.Messages == 0 {
		return "", err
	}
	return fmt.Sprintf("%+v", lag), nil
}

func (m *messages) redriveAll(ctx context.Context) error {
	group := m.operator.Group(groupName)
	for letter, err := range group.Dead(ctx) {
		if err != nil {
			return err
		}
		if err := group.Redrive(ctx, letter); err != nil {
			return err
		}
	}
	return nil
}

func (m *messages) consume(ctx context.Context, p *process) error {
	topic, err := openPatiently(ctx, func() (*pubsub.Topic[item], error) { return pubsub.Open[item](ctx, p.client, topicName) })
	if err != nil {
		return err
	}
	group := topic.Group(groupName)
	opts := []pubsub.RunOption{
		pubsub.WithMaxAttempts(manyAttempts), pubsub.WithMaxCrashes(manyAttempts), pubsub.WithBackoff(m.handler.backoff),
		pubsub.WithTimeout(pick(p.random, 0, handlerTimeout)),
		pubsub.WithConcurrency(pick(p.random, 1, 2, 4, 8)),
		pubsub.WithDrainTimeout(p.random.upTo(200 * time.Millisecond)),
	}
	if p.random.between(1, 100) > m.batchPercent {
		return group.Run(ctx, m.handle, opts...)
	}
	for batch, err := range group.Batches(ctx, 6, 50*time.Millisecond, opts...) {
		if err != nil {
			return err
		}
		m.handleBatch(batch)
	}
	return nil
}

func (m *messages) handleBatch(batch *pubsub.Batch[item]) {
	for _, msg := range batch.Messages {
		if err := m.handle(batch.Context(), msg); err != nil {
			batch.Fail(err)
			return
		}
		msg.Done()
	}
}

func (m *messages) handle(ctx context.Context, msg *pubsub.Msg[item]) error {
	return m.handler.handle(ctx, msg.Value, func(write func(*client.Tx) error) error { return m.commit(ctx, msg, write) })
}

// commit runs a message's transaction. Some calls have a deadline that can end during the commit, and some ignore that the
// commit has failed.
func (m *messages) commit(ctx context.Context, msg *pubsub.Msg[item], write func(*client.Tx) error) error {
	random := m.handler.random
	if random.oneIn(6) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 2*time.Millisecond+random.upTo(5*maxLatency))
		defer cancel()
	}
	var writeErr error
	err := msg.Tx(ctx, func(tx *client.Tx) error {
		writeErr = write(tx)
		return writeErr
	})
	if random.oneIn(2) {
		return writeErr
	}
	return err
}
