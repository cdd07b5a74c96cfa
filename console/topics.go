package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

type (
	rawGroup  = pubsub.Group[[]byte]
	rawLetter = pubsub.DeadLetter[[]byte]
)

func (v *visitor) topics(ctx context.Context, r request) (listing[sampler.Topic], error) {
	topics, err := v.sampler.Topics(ctx)
	return paginate(r, topics, func(t sampler.Topic) string { return t.Name }), err
}

type topicPage struct {
	sampler.Topic
	Tail tail
}

func (v *visitor) topic(ctx context.Context, r request) (topicPage, error) {
	name := r.Get("name")
	out := topicPage{Topic: v.sampler.Topic(ctx, name)}
	if out.Err != nil || r.Get("tab") != "tail" {
		return out, out.Err
	}
	f, err := v.feeds.get("tail:"+name, func(ctx context.Context, f *feed) error {
		t, _, err := pubsub.Inspect(ctx, v.client, name)
		if err != nil {
			return err
		}
		for m, err := range t.Subscribe(ctx, pubsub.Latest(), pubsub.WithSlow(pubsub.DropOldest)) {
			if err != nil {
				return err
			}
			f.add(event{At: m.Time, Position: m.Offset.String(), Kind: strconv.Itoa(m.Partition), Key: m.Key, Preview: preview(m.Value)})
		}
		return nil
	})
	if err == nil {
		out.Tail = f.tail()
	}
	return out, err
}

type groupPage struct {
	sampler.Group
	Chart   chart
	Letters listing[*rawLetter]
}

func (v *visitor) group(ctx context.Context, r request) (groupPage, error) {
	topic := v.sampler.Topic(ctx, r.Get("name"))
	if topic.Err != nil {
		return groupPage{}, topic.Err
	}
	i := slices.IndexFunc(topic.Groups, func(g sampler.Group) bool { return g.Name == r.Get("group") })
	if i < 0 {
		return groupPage{}, fmt.Errorf("group %q of topic %q: %w", r.Get("group"), topic.Name, errNotFound)
	}
	g, err := v.openGroup(ctx, r.Values)
	if err != nil {
		return groupPage{}, err
	}
	from, _ := pubsub.ParseOffset(r.Get("from")) // anything else means the first page
	letters, err := g.DeadPage(ctx, from, pageSize+1)
	return groupPage{
		Group: topic.Groups[i], Chart: newChart("Lag in messages", topic.Groups[i].History),
		Letters: cursorPage(r, letters, func(l *rawLetter) string { return l.Msg.Offset.String() }),
	}, err
}

func (v *visitor) letter(ctx context.Context, r request) (*rawLetter, error) {
	g, err := v.openGroup(ctx, r.Values)
	if err != nil {
		return nil, err
	}
	return findLetter(ctx, g, r.Values)
}

func (v *visitor) openGroup(ctx context.Context, p url.Values) (*rawGroup, error) {
	t, _, err := pubsub.Inspect(ctx, v.client, p.Get("name"))
	if err != nil {
		return nil, err
	}
	return t.Group(p.Get("group")), nil
}

// onGroup makes an action of a change to the group that the parameters name.
func onGroup(change func(context.Context, *rawGroup, url.Values) (string, error)) runner {
	return func(ctx context.Context, v *visitor, p url.Values) (string, error) {
		g, err := v.openGroup(ctx, p)
		if err != nil {
			return "", err
		}
		return change(ctx, g, p)
	}
}

func seekGroup(ctx context.Context, g *rawGroup, p url.Values) (string, error) {
	to, err := parseStart(p.Get("to"))
	if err != nil {
		return "", err
	}
	return "The group was moved.", g.Seek(ctx, to)
}

func parseStart(text string) (pubsub.Start, error) {
	text = strings.TrimSpace(text)
	switch strings.ToLower(text) {
	case "earliest":
		return pubsub.Earliest(), nil
	case "latest":
		return pubsub.Latest(), nil
	}
	if offset, err := pubsub.ParseOffset(text); err == nil {
		return pubsub.After(offset), nil
	}
	if d, err := time.ParseDuration(text); err == nil {
		return pubsub.Since(time.Now().Add(-d.Abs())), nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return pubsub.Since(t), nil
	}
	return pubsub.Start{}, fmt.Errorf("%w: position %q is not earliest, latest, an offset, an age such as 15m, or an RFC 3339 time", errInput, text)
}

func findLetter(ctx context.Context, g *rawGroup, p url.Values) (*rawLetter, error) {
	offset, err := pubsub.ParseOffset(p.Get("offset"))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInput, err)
	}
	letters, err := g.DeadPage(ctx, offset, 1)
	if err != nil {
		return nil, err
	}
	if len(letters) == 0 || letters[0].Msg.Offset != offset {
		return nil, fmt.Errorf("dead letter %s: %w", offset, errNotFound)
	}
	return letters[0], nil
}

func redriveLetter(ctx context.Context, g *rawGroup, p url.Values) (string, error) {
	l, err := findLetter(ctx, g, p)
	if err != nil {
		return "", err
	}
	return "The message was published again for this group.", g.Redrive(ctx, l)
}

func purgeLetter(ctx context.Context, g *rawGroup, p url.Values) (string, error) {
	l, err := findLetter(ctx, g, p)
	if err != nil {
		return "", err
	}
	return "Dead letter deleted.", g.Purge(ctx, l)
}
