package pubsub

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
)

// Inspect opens an existing topic with raw values and returns its settings, for tools that do not know the message
// type. It returns [ErrNoTopic] instead of creating one.
func Inspect(ctx context.Context, c *client.Client, name string) (*Topic[[]byte], Info, error) {
	// Without a retention bound, Open does not create a topic.
	t, err := Open[[]byte](ctx, c, name, WithCodec(Raw()))
	if err != nil && !errors.Is(err, ErrUnbounded) {
		return nil, Info{}, err
	}
	var kv client.KV
	if err == nil {
		kv, err = c.GetOne(ctx, t.keys.config())
	}
	var s settings
	if err == nil {
		s, err = parseSettings(kv.Value)
	}
	if errors.Is(err, ErrUnbounded) || errors.Is(err, client.ErrNotFound) {
		err = ErrNoTopic
	}
	if err != nil {
		return nil, Info{}, fmt.Errorf("inspect topic %q: %w", name, err)
	}
	return t, Info{Name: name, Partitions: s.Partitions, Retention: s.Retention}, nil
}

// DeadCount returns the number of the group's dead letters without reading them.
func (g *Group[T]) DeadCount(ctx context.Context) (int64, error) {
	res, err := g.readDead(ctx, g.keys.deads(), client.CountOnly())
	if err != nil {
		return 0, err
	}
	return res.Count, nil
}

// DeadPage returns up to n dead letters of the group, starting with the message at
// offset from or the next one after it.
func (g *Group[T]) DeadPage(ctx context.Context, from Offset, n int) ([]*DeadLetter[T], error) {
	if n <= 0 {
		return nil, nil
	}
	res, err := g.readDead(ctx, g.keys.dead(from), client.Limit(int64(n)))
	if err != nil {
		return nil, err
	}
	letters := make([]*DeadLetter[T], len(res.KVs))
	for i, kv := range res.KVs {
		letters[i] = g.letter(kv)
	}
	return letters, nil
}

func (g *Group[T]) readDead(ctx context.Context, from string, opt client.GetOption) (res *client.GetResult, err error) {
	if err = g.err; err == nil {
		res, err = g.topic.client.Get(ctx, from, client.Range(g.keys.deads()+"~"), opt)
	}
	if err != nil {
		return nil, fmt.Errorf("dead letters of group %q of topic %q: %w", g.name, g.topic.name, err)
	}
	return res, nil
}
