package sampler

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Queue is the figures of one queue.
type Queue struct {
	Name string
	queue.Stats
	Estimated   bool    // Ready, and with tenants also Delayed, was extrapolated from a sample
	Depth       History // of Ready
	Expiring    Loss    // of Expired
	MissedCrons []MissedCron
	Err         error // why there are no figures
}

// Topic is the figures of one topic.
type Topic struct {
	pubsub.Info
	Groups   []Group
	Durables []Group // the durable subscriptions
	Omitted  int     // groups and durable subscriptions beyond the first 500 of each
	Err      error   // why there are no figures
}

// Group is the figures of one consumer group or durable subscription.
type Group struct {
	Name      string
	Lag       pubsub.Lag
	Estimated bool // Lag was extrapolated from a sample
	Dead      int64
	History   History // of Lag.Messages
	Trimming  Loss    // of Lag.Trimmed
}

// Queue returns one queue. Its Err is [queue.ErrNoQueue] if it does not exist.
func (s *Sampler) Queue(ctx context.Context, name string) Queue {
	out, err := readShared(ctx, s, &s.queues, name, func(ctx context.Context) (Queue, error) { return s.readQueue(ctx, name, readFigures) })
	out.Name, out.Err = name, err
	return out
}

// countQueue is Queue without Oldest and StalledSince, for which jobs have to be read, and without MissedCrons.
func (s *Sampler) countQueue(ctx context.Context, name string) Queue {
	out, err := readShared(ctx, s, &s.counts, name, func(ctx context.Context) (Queue, error) { return s.readQueue(ctx, name, readCounts) })
	out.Name, out.Err = name, err
	return out
}

func readCounts(ctx context.Context, q *queue.Queue[[]byte]) (Queue, error) {
	stats, estimated, err := q.EstimateCounts(ctx)
	return Queue{Stats: stats, Estimated: estimated}, err
}

func readFigures(ctx context.Context, q *queue.Queue[[]byte]) (Queue, error) {
	stats, estimated, err := q.EstimateStats(ctx)
	if err != nil {
		return Queue{}, err
	}
	entries, err := q.CronEntries(ctx)
	return Queue{Stats: stats, Estimated: estimated, MissedCrons: missedCrons(entries, time.Now())}, err
}

// readQueue adds the history to the figures that read returns.
func (s *Sampler) readQueue(ctx context.Context, name string, read func(context.Context, *queue.Queue[[]byte]) (Queue, error)) (Queue, error) {
	q, err := queue.Open[[]byte](ctx, s.client, name, queue.MustExist())
	if err != nil {
		return Queue{}, err
	}
	began := time.Now()
	out, err := read(ctx, q)
	if err != nil {
		return Queue{}, err
	}
	out.Depth = s.history.add("queue:"+name, int64(out.Ready))
	out.Expiring = s.history.losses.add("queue:"+name, began, out.Expired, false)
	return out, nil
}

// Topic returns one topic. Its Err is [pubsub.ErrNoTopic] if it does not exist.
func (s *Sampler) Topic(ctx context.Context, name string) Topic {
	out, err := readShared(ctx, s, &s.topics, name, func(ctx context.Context) (Topic, error) { return s.readTopic(ctx, name) })
	out.Name, out.Err = name, err
	return out
}

func (s *Sampler) readTopic(ctx context.Context, name string) (Topic, error) {
	t, info, err := pubsub.Inspect(ctx, s.client, name)
	if err != nil {
		return Topic{}, err
	}
	groups, err := t.Groups(ctx)
	if err != nil {
		return Topic{}, err
	}
	durables, err := t.Durables(ctx)
	if err != nil {
		return Topic{}, err
	}
	out := Topic{Info: info, Omitted: max(0, len(groups)-namesMax) + max(0, len(durables)-namesMax)}
	out.Groups, err = s.readConsumers("group:"+name, groups, func(g *Group) (err error) {
		if g.Lag, g.Estimated, err = t.Group(g.Name).EstimateLag(ctx); err == nil {
			g.Dead, err = t.Group(g.Name).DeadCount(ctx)
		}
		return err
	})
	if err != nil {
		return Topic{}, err
	}
	out.Durables, err = s.readConsumers("durable:"+name, durables, func(g *Group) (err error) {
		g.Lag, g.Estimated, err = t.EstimateDurableLag(ctx, g.Name)
		return err
	})
	if err != nil {
		return Topic{}, err
	}
	return out, nil
}

// readConsumers returns the groups or the durable subscriptions of a topic, whose figures read fills in.
func (s *Sampler) readConsumers(topic string, names []string, read func(*Group) error) (out []Group, _ error) {
	for _, name := range names[:min(len(names), namesMax)] {
		g, figure, began := Group{Name: name}, topic+":"+name, time.Now()
		if err := read(&g); errors.Is(err, pubsub.ErrNoGroup) {
			continue // deleted meanwhile
		} else if err != nil {
			return nil, err
		}
		g.History = s.history.add(figure, g.Lag.Messages)
		g.Trimming = s.history.losses.add(figure, began, g.Lag.Trimmed, g.Lag.TrimmedUnknown)
		out = append(out, g)
	}
	return out, nil
}

// Unowned counts the partitions that no member of the group owns.
func (g Group) Unowned() int {
	n := 0
	for _, p := range g.Lag.Partitions {
		if p.Owner == "" {
			n++
		}
	}
	return n
}

// Abandoned counts the abandoned handlers of the group's members.
func (g Group) Abandoned() int {
	n := 0
	for _, m := range g.Lag.Members {
		n += m.Abandoned
	}
	return n
}
