package outage

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// dueTimes are how a watched job carries a token.
var dueTimes = map[string]time.Time{
	"before": time.Date(2080, 1, 1, 0, 0, 0, 0, time.UTC),
	"during": time.Date(2081, 1, 1, 0, 0, 0, 0, time.UTC),
	"after":  time.Date(2082, 1, 1, 0, 0, 0, 0, time.UTC),
}

// watchedJob returns the queue's only job. It enqueues that at first, and in a new cluster.
func watchedJob(ctx context.Context, q *queue.Queue[string]) (queue.ID, error) {
	in, err := q.GetUnique(ctx, name)
	if !errors.Is(err, queue.ErrNotFound) {
		return in.ID, err
	}
	id, err := q.Enqueue(ctx, "", queue.Unique(name))
	if errors.Is(err, queue.ErrDuplicate) {
		return watchedJob(ctx, q)
	}
	return id, err
}

// watchJob starts again only if the job has gone with its cluster.
func watchJob(ctx context.Context, c *client.Client, report func(string)) error {
	return withQueue(ctx, c, func(q *queue.Queue[string]) error {
		for gone := queue.ID(""); ; {
			id, err := repeat(ctx, func() (queue.ID, error) { return watchedJob(ctx, q) })
			if err != nil {
				return err
			}
			if id == gone {
				return errors.New("the loop has ended with ErrNotFound, but the job exists")
			}
			err = each(q.Watch(ctx, id), func(in queue.Info) {
				for token, due := range dueTimes {
					if in.Due.Equal(due) {
						report(token)
					}
				}
			})
			if !errors.Is(err, queue.ErrNotFound) {
				return err
			}
			gone = id
		}
	})
}

func rescheduleJob(ctx context.Context, c *client.Client, token string, _ func(string)) error {
	return withQueue(ctx, c, func(q *queue.Queue[string]) error {
		id, err := watchedJob(ctx, q)
		if err != nil {
			return err
		}
		return q.Reschedule(ctx, id, dueTimes[token])
	})
}
