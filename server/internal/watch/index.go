package watch

import "cmp"

// fromKey is the End of a Range without an upper bound, as in etcd's API.
const fromKey = "\x00"

// Range is a set of keys in etcd's terms: Start alone when End is empty, all keys at or above Start when End is one
// zero byte, else Start <= key < End.
type Range struct{ Start, End string }

// empty reports whether no key can be in the range.
func (r Range) empty() bool {
	return r.End != "" && r.End != fromKey && r.Start >= r.End
}

func (r Range) compare(other Range) int {
	return cmp.Or(cmp.Compare(r.Start, other.Start), cmp.Compare(r.End, other.End))
}

// index finds the groups that a key belongs to. Groups of one range form a list that runs through the groups
// themselves, so that an idle watcher costs one map entry and no slice.
//
// The hub's index is protected by the hub's mutex; a stream's index of lagging groups is owned by the stream.
type index struct {
	exact map[string]*group // of single keys
	spans spans             // of all other ranges
	size  int               // groups
}

// add puts a group into the index. The group is in no other index.
func (x *index) add(g *group) {
	x.size++
	if g.rng.End != "" {
		x.spans.add(g)
		return
	}
	if x.exact == nil {
		x.exact = make(map[string]*group)
	}
	x.exact[g.rng.Start] = g.before(x.exact[g.rng.Start])
}

// remove takes a group out again.
func (x *index) remove(g *group) {
	x.size--
	if g.rng.End != "" {
		x.spans.remove(g)
	} else if head, wasHead := g.cut(); head != nil && wasHead {
		x.exact[g.rng.Start] = head
	} else if wasHead {
		delete(x.exact, g.rng.Start)
	}
}

// match appends the groups that key belongs to, in no particular order.
func (x *index) match(key string, to []*group) []*group {
	return x.spans.root.match(key, x.exact[key].appendAll(to))
}

// all appends every group of the index.
func (x *index) all(to []*group) []*group {
	for _, g := range x.exact {
		to = g.appendAll(to)
	}
	return x.spans.root.all(to)
}

// before links g in front of the list head and returns the new head.
func (g *group) before(head *group) *group {
	g.next = head
	if head != nil {
		head.prev = g
	}
	return g
}

// appendAll appends the groups of the list that begins with g; none when g is nil.
func (g *group) appendAll(to []*group) []*group {
	for ; g != nil; g = g.next {
		to = append(to, g)
	}
	return to
}

// cut takes g out of its list and returns the new head when g was the head.
func (g *group) cut() (head *group, wasHead bool) {
	head, wasHead = g.next, g.prev == nil
	if g.prev != nil {
		g.prev.next = g.next
	}
	if g.next != nil {
		g.next.prev = g.prev
	}
	g.next, g.prev = nil, nil
	return head, wasHead
}
