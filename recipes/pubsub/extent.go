package pubsub

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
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
	return Extent{Created: in.Created, Trimmed: state.History.Trimmed.Until, Revision: state.Revision}, nil
}
