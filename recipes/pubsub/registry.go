package pubsub

import (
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
		if err := checkPattern(pattern); err != nil {
			yield(Info{}, fmt.Errorf("list topics %q: %w", pattern, err))
			return
		}
		prefix := layout.TopicRegistry + literal(pattern)
		end := prefix + "\xff"
		if literal(pattern) == pattern { // the user may have permission for this name alone
			end = prefix + "\x00"
		}
		scan := paging.Scan{From: prefix, End: end, Read: paging.Get(c, client.Limit(listPage))}
		for kv, err := range scan.KVs(ctx) {
			if err != nil {
				yield(Info{}, fmt.Errorf("list topics: %w", err))
				return
			}
			name := strings.TrimPrefix(kv.Key, layout.TopicRegistry)
			s, err := store.ParseSettings(kv.Value)
			if err != nil || !matches(pattern, name) {
				continue
			}
			if !yield(Info{Name: name, Partitions: s.Partitions, Retention: Retention(s.Retention)}, nil) {
				return
			}
		}
	}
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
