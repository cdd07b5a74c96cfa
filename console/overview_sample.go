package console

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The overview reads the last errors of a few jobs and dead letters, and keeps them for
// sampleAge. The sampler does not, because they come with their payloads.
const (
	retrySample = 32
	deadSample  = 8
	sampleAge   = 30 * time.Second
)

// errorSample counts the errors of some jobs or messages.
type errorSample struct {
	counts map[string]int
	err    error // why they could not be read
}

// retryErrors samples the delayed jobs of a queue whose backoffs may have outlasted its
// record of recent failures. It reads nothing for other queues.
func (v *visitor) retryErrors(ctx context.Context, namespace string, q sampler.Queue) errorSample {
	if q.Delayed == 0 || q.Failures.Total == 0 || q.Failures.Count > 0 {
		return errorSample{}
	}
	return v.sampleErrors(ctx, namespace, link("queue", "name", q.Name), func(ctx context.Context, c *client.Client, counts map[string]int) error {
		jobs, err := queue.Open[[]byte](ctx, c, q.Name, queue.MustExist())
		if err != nil {
			return err
		}
		for job, err := range jobs.Items(ctx, queue.Filter{State: queue.Delayed, Limit: retrySample}) {
			if err != nil {
				return err
			}
			if job.Retrying() {
				counts[shortError(job.LastError)]++
			}
		}
		return nil
	})
}

// deadErrors samples the newest dead letters of a group.
func (v *visitor) deadErrors(ctx context.Context, namespace, topic string, g sampler.Group) errorSample {
	if g.Dead == 0 {
		return errorSample{}
	}
	return v.sampleErrors(ctx, namespace, link("group", "name", topic, "group", g.Name), func(ctx context.Context, c *client.Client, counts map[string]int) error {
		t, _, err := pubsub.Inspect(ctx, c, topic)
		if err != nil {
			return err
		}
		letters, err := t.Group(g.Name).DeadBefore(ctx, pubsub.Offset{}, deadSample)
		for _, letter := range letters {
			counts[shortError(letter.Error)]++
		}
		return err
	})
}

// sampleErrors returns the shared result of read for one name. No read starts after ctx has ended.
func (v *visitor) sampleErrors(ctx context.Context, namespace, name string, read func(context.Context, *client.Client, map[string]int) error) errorSample {
	if err := ctx.Err(); err != nil {
		return errorSample{err: err}
	}
	counts, err := v.errorSamples.Get(ctx, namespace+"\x00"+name, sampleAge, func() (map[string]int, error) {
		ctx, cancel := context.WithTimeout(v.ctx, checkTimeout)
		defer cancel()
		counts := make(map[string]int)
		return counts, read(ctx, v.client.Namespace(namespace), counts)
	})
	return errorSample{counts, err}
}
