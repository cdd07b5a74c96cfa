package membership

import (
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/internal/rendezvous"
)

// examplesMax is how many items an ErrItemsDiffer names for each side.
const examplesMax = 5

// sharer is a member as a Partitioner sees it. Its metadata is not decoded, so members
// with another type of metadata take part too.
type sharer struct {
	id     string
	shares bool
	items  []string // sorted; nil if the member does not list them
}

func decodeSharer(id string, value []byte) (sharer, error) {
	r, err := decodeRecord(value)
	slices.Sort(r.Items)
	return sharer{id: id, shares: r.Shares, items: r.Items}, err
}

// has reports whether the member takes the item. One that shares without listing its
// items is assumed to take all.
func (s sharer) has(item string) bool {
	_, listed := slices.BinarySearch(s.items, item)
	return s.shares && (listed || s.items == nil)
}

// owner returns the member that an item belongs to, or "" if none takes it.
func owner(members []sharer, item string) string {
	best, score := "", 0.0
	for _, m := range members {
		if s := rendezvous.Score(m.id, item, 1); s > score && m.has(item) {
			best, score = m.id, s
		}
	}
	return best
}

// disagreements is the set of members whose different items have been reported.
type disagreements map[string]bool

// report calls trouble for each member whose items differ from those of self, unless
// it is in told. It returns the members that differ.
func (told disagreements) report(members []sharer, self string, trouble func(error)) disagreements {
	i := slices.IndexFunc(members, func(m sharer) bool { return m.id == self && m.shares })
	if i < 0 {
		return told
	}
	differ := make(disagreements)
	for _, other := range members {
		if !other.shares || other.items == nil || slices.Equal(other.items, members[i].items) {
			continue
		}
		differ[other.id] = true
		if !told[other.id] {
			trouble(fmt.Errorf("%w: %s; %s", ErrItemsDiffer, only(members[i], other), only(other, members[i])))
		}
	}
	return differ
}

// only describes the items that a has and b does not.
func only(a, b sharer) string {
	items := slices.DeleteFunc(slices.Clone(a.items), b.has)
	text := fmt.Sprintf("%q has %d that %q lacks", a.id, len(items), b.id)
	if len(items) > 0 {
		text += fmt.Sprintf(", such as %q", items[:min(len(items), examplesMax)])
	}
	return text
}
