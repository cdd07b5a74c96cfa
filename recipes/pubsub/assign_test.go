package pubsub

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// assigner is roster.assign, or a mutant of it.
type assigner func(r roster, partitions int) []string

// settle lets members release and claim in a random order until all agree. It
// returns a problem, if there is one.
func settle(rng *rand.Rand, r roster, partitions int, assign assigner) (problem string) {
	want := assign(r, partitions)
	for {
		var wrong []int
		for p, id := range want {
			if r.owners[p].member != id {
				wrong = append(wrong, p)
			}
		}
		if len(wrong) == 0 {
			return ""
		}
		p := wrong[rng.IntN(len(wrong))]
		if _, owned := r.owners[p]; owned {
			delete(r.owners, p)
		} else {
			r.owners[p] = owner{member: want[p]}
		}
		if !slices.Equal(want, assign(r, partitions)) {
			return "a claim or release changed the assignment"
		}
	}
}

// churn lets up to 50 members join, drain, die, hang and recover.
func churn(seed uint64, assign assigner) string {
	rng := rand.New(rand.NewPCG(seed, 0))
	partitions, most := 1+rng.IntN(partitionsMax), 1+rng.IntN(50)
	r := roster{busy: make(map[string]bool), owners: make(map[int]owner)}
	for range 100 {
		before := maps.Clone(r.owners)
		i := rng.IntN(max(len(r.members), 1))
		switch event := rng.IntN(4); {
		case len(r.members) < 2 || event < 2 && len(r.members) < most:
			r.members = append(r.members, fmt.Sprintf("%016x", rng.Uint64()))
			slices.Sort(r.members)
		case event == 2:
			r.busy[r.members[i]] = !r.busy[r.members[i]]
		default: // its claims stay for a while, as when it drains
			r.members = slices.Delete(r.members, i, i+1)
		}
		if problem := settle(rng, r, partitions, assign); problem != "" {
			return problem
		}
		if problem := checkShares(r, before); problem != "" {
			return problem
		}
	}
	return ""
}

// checkShares checks a settled roster against the owners before.
func checkShares(r roster, before map[int]owner) string {
	able := slices.DeleteFunc(slices.Clone(r.members), func(id string) bool { return r.busy[id] })
	owned, lost, gained := make(map[string]int), make(map[string]bool), make(map[string]bool)
	for p, o := range r.owners {
		owned[o.member]++
		if was := before[p].member; was != o.member {
			lost[was], gained[o.member] = true, true
		}
		if !slices.Contains(r.members, o.member) || len(able) > 0 && r.busy[o.member] {
			return "a member that cannot work keeps a partition"
		}
	}
	for _, id := range able {
		if even := len(r.owners) / len(able); owned[id] < even || owned[id] > even+1 {
			return fmt.Sprintf("one of %d members has %d of %d partitions", len(able), owned[id], len(r.owners))
		}
	}
	for _, id := range r.members {
		if lost[id] && (gained[id] || len(able) == 0) {
			return "a partition moved without need"
		}
	}
	return ""
}

func TestAssignmentIsEvenAndStable(t *testing.T) {
	for seed := range uint64(40) {
		require.Empty(t, churn(seed, roster.assign), "seed %d", seed)
	}
}

func TestAssignmentMutants(t *testing.T) {
	for name, mutate := range map[string]func(r *roster){
		"partitions go by hash":    func(r *roster) { r.hashed = true },
		"busy members keep theirs": func(r *roster) { r.busy = nil },
		"owners are ignored":       func(r *roster) { r.owners = nil },
		"a draining member still counts": func(r *roster) {
			r.members = slices.Clone(r.members)
			for _, o := range r.owners {
				r.members = append(r.members, o.member)
			}
			slices.Sort(r.members)
			r.members = slices.Compact(r.members)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(40) {
				if churn(seed, func(r roster, n int) []string { mutate(&r); return r.assign(n) }) != "" {
					return
				}
			}
			t.Error("not detected")
		})
	}
}

// Members of the first release claim by hash, so all do while one of them is there.
func TestAssignmentWithAMemberOfTheFirstRelease(t *testing.T) {
	keys := keysOf("t").group("g")
	kvs := map[string]client.KV{
		keys.member("a"): {Value: memberInfo{Process: "host/1", Busy: true}.encode()},
		keys.member("b"): {Value: []byte("host/2")},
		keys.member("c"): {Value: memberInfo{Process: "host/3"}.encode()},
	}
	require.Equal(t, []string{"a", "a", "a", "c", "b", "c", "a", "c"}, keys.roster(kvs).assign(8))
}

func TestLoad(t *testing.T) {
	s, l := newSlots(1), &load{}
	busyAfter := func(ticks int) (busy bool) {
		for range ticks {
			busy = l.tick(s)
		}
		return busy
	}
	require.True(t, s.take(t.Context()))
	require.False(t, busyAfter(10*busyTicks), "no message waits")
	s.waiting.Add(1)
	require.False(t, busyAfter(busyTicks-1))
	s.freed.Add(1)
	require.False(t, busyAfter(busyTicks), "a handler has returned")
	require.True(t, busyAfter(1))
	s.waiting.Add(-1)
	require.True(t, busyAfter(10*busyTicks), "it could not work on what it got back")
	s.free()
	require.False(t, busyAfter(1))
}
