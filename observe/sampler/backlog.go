package sampler

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/readable"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Queue is the figures of one queue.
type Queue struct {
	Name string
	queue.Stats
	Estimated bool    // Ready was extrapolated from a sample
	Depth     History // of Ready
	Err       error   // why there are no figures
}

// Topic is the figures of one topic.
type Topic struct {
	pubsub.Info
	Groups []Group
	Err    error // why there are no figures
}

// Group is the figures of one consumer group.
type Group struct {
	Name      string
	Lag       pubsub.Lag
	Estimated bool // Lag was extrapolated from a sample
	Dead      int64
	History   History // of Lag.Messages
}

// Queues returns the first 500 queues, by name.
func (s *Sampler) Queues(ctx context.Context) ([]Queue, error) {
	names, err := s.list(ctx, "q/", func(ctx context.Context) ([]string, error) { return queue.List(ctx, s.client) })
	queues := each(names, func(name string) Queue { return s.Queue(ctx, name) })
	return slices.DeleteFunc(queues, func(q Queue) bool { return errors.Is(q.Err, queue.ErrNoQueue) }), err
}

// Queue returns one queue. Its Err is [queue.ErrNoQueue] if it does not exist.
func (s *Sampler) Queue(ctx context.Context, name string) Queue {
	out, err := s.queues.Get(ctx, name, s.conf.Interval, func() (Queue, error) {
		ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
		defer cancel()
		q, err := queue.Open[[]byte](ctx, s.client, name, queue.MustExist())
		if err != nil {
			return Queue{}, err
		}
		stats, estimated, err := q.EstimateStats(ctx)
		if err != nil {
			return Queue{}, err
		}
		return Queue{Stats: stats, Estimated: estimated, Depth: s.history.add("queue:"+name, int64(stats.Ready))}, nil
	})
	out.Name, out.Err = name, err
	return out
}

// Topics returns the first 500 topics, by name.
func (s *Sampler) Topics(ctx context.Context) ([]Topic, error) {
	names, err := s.list(ctx, "topic/", func(ctx context.Context) (names []string, err error) {
		for info, err := range pubsub.List(ctx, s.client, "**") {
			if err != nil || len(names) == namesMax {
				return names, err
			}
			names = append(names, info.Name)
		}
		return names, nil
	})
	topics := each(names, func(name string) Topic { return s.Topic(ctx, name) })
	return slices.DeleteFunc(topics, func(t Topic) bool { return errors.Is(t.Err, pubsub.ErrNoTopic) }), err
}

// Topic returns one topic. Its Err is [pubsub.ErrNoTopic] if it does not exist.
func (s *Sampler) Topic(ctx context.Context, name string) Topic {
	out, err := s.topics.Get(ctx, name, s.conf.Interval, func() (Topic, error) { return s.readTopic(name) })
	out.Name, out.Err = name, err
	return out
}

func (s *Sampler) readTopic(name string) (Topic, error) {
	ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
	defer cancel()
	t, info, err := pubsub.Inspect(ctx, s.client, name)
	if err != nil {
		return Topic{}, err
	}
	groups, err := t.Groups(ctx)
	if err != nil {
		return Topic{}, err
	}
	out := Topic{Info: info}
	for _, group := range groups[:min(len(groups), namesMax)] {
		g := Group{Name: group}
		if g.Lag, g.Estimated, err = t.Group(group).EstimateLag(ctx); errors.Is(err, pubsub.ErrNoGroup) {
			continue // deleted meanwhile
		} else if err != nil {
			return Topic{}, err
		}
		if g.Dead, err = t.Group(group).DeadCount(ctx); err != nil {
			return Topic{}, err
		}
		g.History = s.history.add("group:"+name+":"+group, g.Lag.Messages)
		out.Groups = append(out.Groups, g)
	}
	return out, nil
}

// list returns the names that read finds. For a user who may not list them all, it
// returns those that the user's permissions name below root.
func (s *Sampler) list(ctx context.Context, root string, read func(context.Context) ([]string, error)) ([]string, error) {
	return s.lists.Get(ctx, root, s.conf.Interval, func() (names []string, err error) {
		ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
		defer cancel()
		names, err = read(ctx)
		if s.conf.User == "" || !errors.Is(err, client.ErrPermissionDenied) {
			return names[:min(len(names), namesMax)], err
		}
		spans, err := s.readable(ctx)
		for _, span := range readable.Within(spans, readable.Prefix(root)) {
			if name := strings.TrimRight(strings.TrimPrefix(span.From, root), "/:"); name != "" {
				names = append(names, name)
			}
		}
		return slices.Compact(names), err
	})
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
