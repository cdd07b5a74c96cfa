package membership

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func names(prefix string, n int) (out []string) {
	for i := range n {
		out = append(out, fmt.Sprint(prefix, i))
	}
	slices.Sort(out)
	return out
}

func evenSharers(ids, items []string) (out []sharer) {
	for _, id := range ids {
		out = append(out, sharer{id: id, shares: true, even: true, items: items})
	}
	return out
}

// loads returns the smallest and the largest number of items that one of the members owns.
func loads(owners map[string]string, ids []string) (least, most int) {
	count := make([]int, len(ids))
	for _, id := range owners {
		if i := slices.Index(ids, id); i >= 0 {
			count[i]++
		}
	}
	return slices.Min(count), slices.Max(count)
}

// Guarantee of recipes/membership: Even assignment.
func TestEvenAssignmentIsWithinOneItem(t *testing.T) {
	for members := 1; members <= 20; members++ {
		for _, n := range []int{0, 1, members - 1, members, members + 1, 16, 100} {
			ids, items := names("host-", members), names("shard-", n)
			owners := assign(evenSharers(ids, items), items)
			require.ElementsMatch(t, items, slices.Collect(maps.Keys(owners)))
			least, most := loads(owners, ids)
			require.LessOrEqual(t, most-least, 1, "%d items on %d members", n, members)
		}
	}
}

// A member that leaves moves the same items back.
func TestEvenAssignmentMovesFewItems(t *testing.T) {
	t.Parallel()
	groups := testrun.Size(4, 4, 20)
	for _, size := range []struct{ items, members int }{{16, 8}, {64, 4}, {100, 10}, {256, 32}, {1024, 8}, {1024, 32}} {
		moved, items := 0, names("shard-", size.items)
		for g := range groups {
			ids := names(fmt.Sprintf("group-%d-host-", g), size.members+1)
			before, after := assign(evenSharers(ids[1:], items), items), assign(evenSharers(ids, items), items)
			for item, id := range after {
				if before[item] != id {
					moved++
				}
			}
		}
		mean, share := float64(moved)/float64(groups), float64(size.items)/float64(size.members+1)
		t.Logf("%d items, %d members and one joins: %.1f items move, and its share is %.1f", size.items, size.members, mean, share)
		require.Less(t, mean, 3*share)
	}
}

func TestEvenAssignmentWithDifferentItems(t *testing.T) {
	a, b, many, few := names("a", 3), names("b", 4), names("many-", 30), names("few-", 4)
	members := slices.Concat(evenSharers(a, many), evenSharers(b, few))
	owners := assign(members, many)
	least, most := loads(owners, a)
	require.Equal(t, []int{10, 10}, []int{least, most})
	least, most = loads(owners, b)
	require.Equal(t, []int{1, 1}, []int{least, most})

	members[0].items = append(slices.Clone(many), "new")
	owners["new"] = "a0"
	require.Equal(t, owners, assign(members, many), "an item that one member adds moves no other")
}

func TestOneDefaultMemberDecidesTheMode(t *testing.T) {
	items := names("shard-", 16)
	members := evenSharers(names("host-", 8), items)
	members[3].even = false
	for item, id := range assign(members, items) {
		require.Equal(t, owner(members, item), id)
	}
}
