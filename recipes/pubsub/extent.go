package pubsub

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Extent is the range of revisions of which a topic has every message. A subscriber that resumes with [After] can compare
// its offset with it to learn whether it may have missed messages.
type Extent struct {
	// Created is the revision at which the topic was created. It changes if the topic is deleted and created again.
	Created client.Revision
	// Trimmed is the revision up to which messages have been trimmed, or zero.
	Trimmed client.Revision
	// Revision is the store's current revision.
	Revision client.Revision
}

// Extent reads the topic's extent. Errors include [ErrNoTopic]. It is a request.
func (t *topic) Extent(ctx context.Context) (Extent, error) {
	in, err := t.handle.Refresh(ctx)
	if err != nil {
		return Extent{}, t.wrap("extent of", err)
	}
	state, err := in.State(ctx)
	if err != nil {
		return Extent{}, t.wrap("extent of", err)
	}
	return extentOf(in, &state), nil
}

// Extents reads the extents of the topics that match a pattern (see [List]), by their names. It takes a request for
// every 32 topics, so the extents can be of different revisions. It is a request.
func Extents(ctx context.Context, c *client.Client, pattern string) (map[string]Extent, error) {
	topics, err := matching(ctx, c, pattern)
	if err != nil {
		return nil, err
	}
	states, err := store.States(ctx, topics)
	if err != nil {
		return nil, fmt.Errorf("extents of topics %q: %w", pattern, err)
	}
	extents := make(map[string]Extent, len(states))
	for _, t := range states {
		extents[t.Name] = extentOf(t.Topic, &t.State)
	}
	return extents, nil
}

func extentOf(t *store.Topic, state *store.State) Extent {
	return Extent{Created: t.Created, Trimmed: state.History.Trimmed.Until, Revision: state.Revision}
}
