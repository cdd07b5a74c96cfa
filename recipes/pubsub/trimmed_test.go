package pubsub_test

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const trimmedWarning = "trimmed before they were handled; raise the retention"

type textLoop = iter.Seq2[*pubsub.Msg[string], error]

// topicReaders has each way to read the topic of a rig.
var topicReaders = map[string]func(context.Context, *groupRig, *client.Client, pubsub.Start) textLoop{
	"Subscribe": func(ctx context.Context, r *groupRig, c *client.Client, from pubsub.Start) textLoop {
		return r.open(c).Subscribe(ctx, from)
	},
	"Durable": func(ctx context.Context, r *groupRig, c *client.Client, from pubsub.Start) textLoop {
		require.NoError(r, r.topic.DeleteDurable(ctx, "d"))
		return r.open(c).Subscribe(ctx, pubsub.Durable("d", from))
	},
	"Retained": func(ctx context.Context, r *groupRig, c *client.Client, from pubsub.Start) textLoop {
		return r.open(c).Retained(ctx, from)
	},
	"Merge": func(ctx context.Context, r *groupRig, c *client.Client, from pubsub.Start) textLoop {
		return pubsub.Merge(ctx, from, r.open(c))
	},
	"Match": func(ctx context.Context, _ *groupRig, c *client.Client, from pubsub.Start) textLoop {
		return pubsub.Match[string](ctx, c, "*", from)
	},
	"Group": func(ctx context.Context, r *groupRig, c *client.Client, from pubsub.Start) textLoop {
		g := r.open(c).Group("g")
		require.NoError(r, g.Seek(ctx, from))
		return func(yield func(*pubsub.Msg[string], error) bool) {
			for b, err := range g.Batches(ctx, 1, 0) {
				if err != nil || !yield(b.Messages[0], nil) {
					return
				}
			}
		}
	},
}

// keepLast trims all messages but the last, and compacts the history.
func (r *groupRig) keepLast() {
	require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Messages: 1}))
	_, err := r.topic.Trim(r.Context())
	require.NoError(r, err)
	require.NoError(r, r.client.Compact(r.Context(), r.client.Seen()))
}

func TestEveryReaderLogsAStartThatIsTrimmed(t *testing.T) {
	for name, read := range topicReaders {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				began := time.Now()
				time.Sleep(time.Second)
				first, err := r.topic.Publish(r.Context(), "first")
				require.NoError(r, err)
				second, err := r.topic.Publish(r.Context(), "second")
				require.NoError(r, err)
				r.publish("k", "kept")
				r.keepLast()
				warnings := func(from pubsub.Start) int {
					before := r.events.of(trimmedWarning)
					for m, err := range read(r.Context(), r, r.process().Client, from) {
						require.NoError(r, err)
						require.Equal(r, "kept", m.Value)
						break
					}
					return r.events.of(trimmedWarning) - before
				}
				for _, from := range []pubsub.Start{pubsub.Earliest(), pubsub.After(second), pubsub.After(pubsub.Offset{}), pubsub.Since(time.Time{})} {
					require.Zero(r, warnings(from), from)
				}
				require.Equal(r, 1, warnings(pubsub.After(first)))
				require.Equal(r, 1, warnings(pubsub.Since(began)))
			})
		})
	}
}

func TestEveryReaderLogsWhatIsTrimmedDuringAnOutage(t *testing.T) {
	for name, read := range testrun.Sample(topicReaders, "Subscribe", "Group") {
		if name == "Retained" { // it does not outlast an outage
			continue
		}
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 1, func(r *groupRig) {
				p := r.process()
				r.start(p, func(ctx context.Context) error {
					for m, err := range read(ctx, r, p.Client, pubsub.Earliest()) {
						if err != nil {
							return err
						}
						r.events.add("got "+m.Value, 1)
					}
					return nil
				})
				r.publish("k", "first")
				time.Sleep(time.Minute)
				require.Zero(r, r.events.of(trimmedWarning))

				p.cut(time.Minute)
				r.publish("k", "lost", "kept")
				r.keepLast()
				time.Sleep(3 * time.Minute)
				require.Equal(r, 1, r.events.of("got kept"))
				require.Zero(r, r.events.of("got lost"))
				require.Positive(r, r.events.of(trimmedWarning))
			})
		})
	}
}
