package retention

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// consumers reads the progress of all groups and durable subscriptions.
func (t topicStore) consumers(ctx context.Context) (all []*store.Progress, _ error) {
	for _, durable := range []bool{false, true} {
		names, err := t.Consumers(ctx, durable)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			p, err := t.Progress(ctx, store.Consumer{Name: name, Durable: durable})
			if err == nil {
				all = append(all, p)
			} else if !errors.Is(err, store.ErrNoGroup) {
				return nil, err
			}
		}
	}
	return all, nil
}

// handled implements logStore.
func (t topicStore) handled(ctx context.Context, from sequence.Position, until client.Revision) (client.Revision, error) {
	all, err := t.consumers(ctx)
	if err != nil || len(all) == 0 {
		return until, err
	}
	for e, err := range t.Records(ctx, store.AllPartitions, from, until) {
		if err != nil {
			return 0, err
		}
		if slices.ContainsFunc(all, func(p *store.Progress) bool { return p.Cursor(e.Lane).MessagesAfter(e) > 0 }) {
			return e.Revision - 1, nil
		}
	}
	return until, nil
}

// countLosses implements logStore.
func (t topicStore) countLosses(ctx context.Context, s *store.State) error {
	until := s.History.Trimmed.Until
	all, err := t.consumers(ctx)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		if s.Retention.Interest && shared.First(t.Client, "no interest "+t.Name) {
			store.Recipe.For(t.Client, t.Name).Log.Warn("topic with Interest has no group or durable subscription, so its messages are deleted; create one first")
		}
		return nil
	}
	lost := make([]int64, len(all))
	for e, err := range t.Records(ctx, store.AllPartitions, sequence.Position{From: s.History.Deleted}, until) {
		if err != nil {
			return err
		}
		for i, p := range all {
			if e.Revision <= p.Loss.Until {
				continue // counted already (invariant 2)
			}
			if !p.Gets(e) {
				continue
			}
			n, err := t.Unhandled(ctx, p.Cursor(e.Lane), e.Lane, e)
			if err != nil {
				return err
			}
			lost[i] += n
		}
	}
	for i, p := range all {
		if err := t.addLoss(ctx, p, lost[i], until, s.Uncounted); err != nil {
			return err
		}
	}
	return nil
}

// addLoss stores and reports that a consumer has lost n more messages up to a revision, and whether it may have lost
// some up to uncounted. If another pass has stored a loss meanwhile, it returns client.ErrConflict and reports nothing.
func (t topicStore) addLoss(ctx context.Context, p *store.Progress, n int64, until, uncounted client.Revision) error {
	loss, save := addedLoss(p, n, until, uncounted)
	if !save {
		return nil
	}
	err := t.SaveLoss(ctx, p, loss)
	if errors.Is(err, client.ErrUncertain) {
		stored, readErr := t.Progress(ctx, p.Consumer)
		if readErr == nil && stored.Loss == loss {
			err = nil
		}
	}
	if err != nil && !errors.Is(err, client.ErrNoSpace) { // a full store must be trimmed all the same
		return err
	}
	p.Loss = loss
	t.reportLoss(t.Client.Hooks(), "trimmer", p, n)
	return nil
}

// reportLoss reports n lost messages. Both the trimmer and the consumer see a loss; seenBy keeps their counts apart.
func (t topicStore) reportLoss(set hooks.Set, seenBy string, p *store.Progress, n int64) {
	kind := "group"
	if p.Durable {
		kind = "durable"
	}
	text := store.TrimmedWarning
	if p.Loss.Unknown {
		text = store.MaybeTrimmedWarning
	}
	log := store.Recipe.For(t.Client, t.Name).Log.With(kind, p.Name, "seen_by", seenBy)
	drop := hooks.Drop{Recipe: hooks.Topic, Name: t.Name, Group: p.Name, Reason: hooks.Trimmed, Count: n}
	report.Drop(set, log, drop, text, "total", p.Loss.Messages)
}

// checkLoss logs, in a consumer's own process, what it has lost beyond logged, and returns its loss. It also stores that its
// messages were trimmed without a count, which cannot be seen once its cursors have moved on.
func (t topicStore) checkLoss(ctx context.Context, c store.Consumer, logged store.Loss) (store.Loss, error) {
	s, err := t.State(ctx)
	if err != nil || s.History.Trimmed.Until == 0 {
		return logged, err
	}
	p, err := t.Progress(ctx, c)
	if err != nil {
		return logged, err
	}
	if n, log := unloggedLoss(p.Loss, logged); log {
		t.reportLoss(hooks.Set{}, "consumer", p, n) // the process that has trimmed counts the drop
	}
	err = t.addLoss(ctx, p, 0, 0, s.Uncounted)
	return p.Loss, err
}
