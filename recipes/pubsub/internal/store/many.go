package store

import (
	"context"
	"errors"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// This file reads many topics without a request for each.

// statesPerRead keeps a transaction within 128 operations. On a server with a lower limit, sharedread divides it at a
// multiple of stateReads, so each state is still of one revision.
const statesPerRead = 128 / stateReads

// Listed returns the incarnation that a key of the registry describes. epoch is the client's from before the key was read.
func Listed(c *client.Client, epoch uint64, settings client.KV) (*Topic, error) {
	h := NewHandle(c, strings.TrimPrefix(settings.Key, layout.TopicRegistry))
	return h.observe(epoch, settings.ModRevision, []client.KV{settings})
}

// TopicState is a topic with its state.
type TopicState struct {
	*Topic
	State State
}

// States is [Topic.State] for many topics. It keeps their order, and leaves out those that no longer exist.
func States(ctx context.Context, topics []*Topic) (states []TopicState, _ error) {
	for len(topics) > 0 {
		together := readTogether(topics)
		topics = topics[len(together):]
		var gets []sharedread.Read
		for _, t := range together {
			gets = append(gets, t.getState()...)
		}
		results, err := together[0].readInEpoch(ctx, gets...)
		if err != nil {
			return nil, err
		}
		for i, t := range together {
			state, err := t.parseState(results[i*stateReads:])
			if errors.Is(err, ErrNoTopic) {
				continue
			}
			if err != nil {
				return nil, err
			}
			states = append(states, TopicState{t, state})
		}
	}
	return states, nil
}

// readTogether returns the leading topics that one transaction can read.
func readTogether(topics []*Topic) []*Topic {
	for i, t := range topics {
		if i == statesPerRead || t.Client != topics[0].Client || t.Epoch != topics[0].Epoch {
			return topics[:i]
		}
	}
	return topics
}
