package membertest

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errRefused = errors.New("refused")

// stamp is the middleware of both recipes: it refuses or swallows some payloads, and
// marks the others.
func stamp(mark string, payload *[]byte, header map[string]string) (pass bool, err error) {
	switch string(*payload) {
	case `"refuse"`:
		return false, errRefused
	case `"swallow"`:
		return false, nil
	}
	header["path"] += mark
	*payload = bytes.ToUpper(*payload)
	return true, nil
}

func TestEnqueueMiddlewareWrapsEveryWayToEnqueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, o := t.Context(), observe(t)
		var lastID queue.ID
		middleware := func(mark string) queue.EnqueueMiddleware {
			return func(next queue.EnqueueFunc) queue.EnqueueFunc {
				return func(ctx context.Context, jobs []*queue.Outgoing) error {
					for _, j := range jobs {
						if pass, err := stamp(mark, &j.Payload, j.Header); !pass {
							return err
						}
					}
					defer func() { lastID = jobs[0].ID }()
					return next(ctx, jobs)
				}
			}
		}
		q := must(queue.Open[string](ctx, o.Client, "q", queue.WithEnqueueMiddleware(middleware("a"), middleware("b"))))
		id := must(q.Enqueue(ctx, "one", queue.Header("path", "own-")))
		require.Equal(t, id, lastID)
		must(q.EnqueueBatch(ctx, queue.Item[string]{Value: "first"}, queue.Item[string]{Value: "second"}))
		require.NoError(t, o.Update(ctx, func(tx *client.Tx) error { return errOf(q.EnqueueTx(tx, "tx")) }))
		p := must(q.Producer())
		must(p.Send(ctx, "producer"))
		require.ErrorIs(t, errOf(p.Send(ctx, "refuse")), errRefused)
		require.NoError(t, p.Close(ctx))
		require.ErrorIs(t, errOf(q.Enqueue(ctx, "refuse")), errRefused)
		require.ErrorContains(t, errOf(q.Enqueue(ctx, "swallow")), "middleware returned nil")

		require.EqualValues(t, 5, must(q.Stats(ctx)).Ready)
		got := make(map[string]string)
		for d, err := range q.Jobs(ctx) {
			require.NoError(t, errors.Join(err, d.Ack(ctx)))
			if got[d.Value] = d.Header["path"]; len(got) == 5 {
				break
			}
		}
		require.Equal(t, map[string]string{"ONE": "own-ab", "FIRST": "ab", "SECOND": "ab", "TX": "ab", "PRODUCER": "ab"}, got)
		entry := queue.Cron[string]{Name: "c", Schedule: "@every 1s", Job: func(time.Time) string { return "refuse" }}
		require.ErrorIs(t, q.Cron(ctx, entry), errRefused)
	})
}

func TestTopicMiddlewareWrapsPublishersAndGroups(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, o := t.Context(), observe(t)
		outgoing := func(mark string) pubsub.PublishMiddleware {
			return func(next pubsub.PublishFunc) pubsub.PublishFunc {
				return func(ctx context.Context, m *pubsub.Outgoing) error {
					if pass, err := stamp(mark, &m.Payload, m.Header); !pass {
						return err
					}
					m.Key = "same" // so they are in order
					return next(ctx, m)
				}
			}
		}
		topic := must(pubsub.Open[string](ctx, o.Client, "t", pubsub.Unlimited(), pubsub.WithPublishMiddleware(outgoing("a"), outgoing("b"))))
		must(topic.Publish(ctx, "one"))
		require.ErrorIs(t, errOf(topic.Publish(ctx, "refuse")), errRefused)
		require.ErrorContains(t, errOf(topic.Publish(ctx, "swallow")), "middleware returned nil")
		require.NoError(t, o.Update(ctx, func(tx *client.Tx) error { return topic.PublishTx(tx, "tx") }))
		p := topic.Publisher()
		must(p.Publish(ctx, "publisher"))
		require.NoError(t, p.Close(ctx))

		incoming := func(mark string) pubsub.Middleware {
			return func(next pubsub.RawHandler) pubsub.RawHandler {
				return func(ctx context.Context, m *pubsub.Msg[[]byte]) error {
					m.Value = []byte(string(bytes.TrimSuffix(m.Value, []byte(`"`))) + mark + `"`)
					return next(ctx, m)
				}
			}
		}
		got := make(chan string, 3)
		background(t, func(ctx context.Context) error {
			return topic.Group("g").Run(ctx, func(ctx context.Context, m *pubsub.Msg[string]) error {
				return m.Tx(ctx, func(tx *client.Tx) error {
					tx.AfterCommit(func(client.Revision) { got <- m.Value + " " + m.Header["path"] })
					return nil
				})
			}, pubsub.WithMiddleware(incoming("x"), incoming("y")))
		})
		require.Equal(t, []string{"ONExy ab", "TXxy ab", "PUBLISHERxy ab"}, []string{<-got, <-got, <-got})

		for _, err := range topic.Group("b").Batches(ctx, 10, 0, pubsub.WithMiddleware(incoming("x"))) {
			require.ErrorContains(t, err, "WithMiddleware is an option of Run")
		}
	})
}
