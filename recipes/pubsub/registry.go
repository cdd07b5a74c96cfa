package pubsub

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// listPage is how many topics are read at once.
const listPage = 256

// Info describes a topic.
type Info struct {
	Name       string    `json:"name"`
	Partitions int       `json:"partitions"`
	Retention  Retention `json:"retention"`
}

// List yields the topics whose names match a pattern, in order of names. In a
// pattern, "*" stands for one segment of a name and "**", as the last segment, for
// one or more; "**" alone matches all. It is a request.
//
// Errors: [ErrName] for a pattern that can match nothing, and those of the client.
func List(ctx context.Context, c *client.Client, pattern string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		err := eachTopic(ctx, c, pattern, func(kv client.KV, s store.Settings) bool {
			return yield(Info{Name: topicNameOf(kv), Partitions: s.Partitions, Retention: Retention(s.Retention)}, nil)
		})
		if err != nil {
			yield(Info{}, err)
		}
	}
}

// matching returns the topics that List yields.
func matching(ctx context.Context, c *client.Client, pattern string) (topics []*store.Topic, _ error) {
	epoch := c.Epoch()
	var changed error
	err := eachTopic(ctx, c, pattern, func(kv client.KV, _ store.Settings) bool {
		var t *store.Topic
		t, changed = store.Listed(c, epoch, kv)
		topics = append(topics, t)
		return changed == nil
	})
	if err = cmp.Or(err, changed); err != nil {
		return nil, err
	}
	return topics, nil
}

// eachTopic calls visit with the settings of each topic that matches, until it returns false.
func eachTopic(ctx context.Context, c *client.Client, pattern string, visit func(client.KV, store.Settings) bool) error {
	if err := checkPattern(pattern); err != nil {
		return fmt.Errorf("list topics %q: %w", pattern, err)
	}
	prefix := layout.TopicRegistry + literal(pattern)
	end := prefix + "\xff"
	if literal(pattern) == pattern { // the user may have permission for this name alone
		end = prefix + "\x00"
	}
	scan := paging.Scan{From: prefix, End: end, Read: paging.Get(c, client.Limit(listPage))}
	for kv, err := range scan.KVs(ctx) {
		if err != nil {
			return fmt.Errorf("list topics: %w", err)
		}
		s, err := store.ParseSettings(kv.Value)
		if err == nil && matches(pattern, topicNameOf(kv)) && !visit(kv, s) {
			break
		}
	}
	return nil
}

func topicNameOf(settings client.KV) string {
	return strings.TrimPrefix(settings.Key, layout.TopicRegistry)
}

// checkPattern checks that the pattern can match the name of a topic.
func checkPattern(pattern string) error {
	segments := strings.Split(pattern, "/")
	for i, s := range segments {
		if s == "**" && i == len(segments)-1 || s == "*" {
			segments[i] = "x"
		} else if strings.Contains(s, "*") {
			return fmt.Errorf(`%w: in %q, "*" must be a whole segment and "**" the last one`, ErrName, pattern)
		}
	}
	return store.CheckName(strings.Join(segments, "/"))
}

// literal returns what all names that match begin with.
func literal(pattern string) string {
	before, _, _ := strings.Cut(pattern, "*")
	return before
}

// matches says whether a name matches a pattern.
func matches(pattern, name string) bool {
	for {
		want, restWant, moreWant := strings.Cut(pattern, "/")
		have, restHave, moreHave := strings.Cut(name, "/")
		switch {
		case want == "**" && !moreWant:
			return true
		case want != "*" && want != have || moreWant != moreHave:
			return false
		case !moreWant:
			return true
		}
		pattern, name = restWant, restHave
	}
}
