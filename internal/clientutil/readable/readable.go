// Package readable finds the key ranges that a user may read. The cluster refuses a
// range read as a whole if the user may not read a part of it, so a listing has to
// keep to these ranges.
package readable

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// Span is the keys from From up to End, without End. An empty End means no upper limit.
type Span struct{ From, End string }

// Prefix returns the span of the keys that start with prefix.
func Prefix(prefix string) Span {
	if end := keyrange.PrefixEnd(prefix); end != keyrange.NoEnd {
		return Span{From: prefix, End: end}
	}
	return Span{From: prefix}
}

// Option returns the range option that selects the span, starting at From.
func (s Span) Option() client.RangeOption {
	if s.End == "" {
		return client.FromKey()
	}
	return client.Range(s.End)
}

// Empty reports whether the span contains no key.
func (s Span) Empty() bool { return s.End != "" && s.From >= s.End }

// Within returns the parts of spans that lie within limit.
func Within(spans []Span, limit Span) []Span {
	var out []Span
	for _, s := range spans {
		s.From = max(s.From, limit.From)
		if s.End == "" || limit.End != "" && limit.End < s.End {
			s.End = limit.End
		}
		if !s.Empty() {
			out = append(out, s)
		}
	}
	return out
}

// Spans returns the sorted, disjoint ranges that user may read, relative to the
// namespace of c, which must be logged in as that user. Without a user it is all keys.
func Spans(ctx context.Context, c *client.Client, user string) ([]Span, error) {
	if user == "" {
		return []Span{{}}, nil
	}
	roles, err := c.UserRoles(ctx, user)
	if err != nil {
		return nil, err
	}
	if slices.Contains(roles, "root") {
		return []Span{{}}, nil
	}
	var all []client.Permission
	for _, role := range roles {
		permissions, err := c.Permissions(ctx, role)
		if err != nil {
			return nil, err
		}
		all = append(all, permissions...)
	}
	return spansOf(all, c.Prefix()), nil
}

func spansOf(permissions []client.Permission, namespace string) []Span {
	var spans []Span
	for _, p := range permissions {
		switch {
		case p.Access == client.Write:
		case p.Key == "\x00" && p.End == "\x00": // no key is empty, so these are all keys
			spans = append(spans, Span{})
		case p.End == "":
			spans = append(spans, Span{p.Key, p.Key + "\x00"})
		case p.End == "\x00":
			spans = append(spans, Span{From: p.Key})
		default:
			spans = append(spans, Span{p.Key, p.End})
		}
	}
	slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.From, b.From) })
	var merged []Span
	for _, s := range spans {
		n := len(merged) - 1
		switch {
		case n < 0 || merged[n].End != "" && merged[n].End < s.From:
			merged = append(merged, s)
		case merged[n].End != "" && (s.End == "" || s.End > merged[n].End):
			merged[n].End = s.End
		}
	}
	merged = Within(merged, Prefix(namespace))
	for i, s := range merged {
		end, inside := strings.CutPrefix(s.End, namespace)
		if !inside {
			end = ""
		}
		merged[i] = Span{strings.TrimPrefix(s.From, namespace), end}
	}
	return merged
}
