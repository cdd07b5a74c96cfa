package sim

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// TestMistakes runs clusters whose operator empties, rolls back, restores, forces, adds, removes and replaces members. It takes TestSeeds' flags.
//
// Guarantee of server: Different histories.
// Guarantee of server: Early starts.
func TestMistakes(t *testing.T) {
	first, count := seedRange()
	var sum Counts
	for seed := first; seed < first+count; seed++ {
		o := DrawMistakes(seed)
		r := run(t, seed, o)
		sum.Add(r.Counts)
		check(t, seed, o, r)
		if seed%100 == 1 {
			assert.Equal(t, r.Trace, run(t, seed, o).Trace, "seed %d", seed)
		}
	}
	t.Logf("%v", sum)
	if count < quickSeeds {
		return
	}
	for name, got := range map[string]int{
		"emptied": sum.Emptied, "rollbacks": sum.Rollbacks, "restores": sum.Restores, "forces": sum.Forces, "joined": sum.Joined,
		"forces refused": sum.ForcesRefused, "members stopped": sum.Stops, "peers refused": sum.Refusals,
		"removals": sum.Removed, "replacements": sum.Replacements, "DNS failures": sum.DNSFailures, "seeds discarded": sum.FellBack,
		"starts refused": sum.Exits,
	} {
		require.GreaterOrEqual(t, got, sum.Runs/10, name)
	}
}

// The operator stops after `member replace` has added the learner. The manual's recovery completes the replacement.
func TestUnfinishedReplacement(t *testing.T) {
	for name, c := range map[string]struct {
		founders int
		unused   bool
	}{
		"the volume is not emptied":             {founders: 3},
		"the host is off":                       {founders: 3, unused: true},
		"the host is off, beside a lone member": {founders: 1, unused: true},
	} {
		t.Run(name, func(t *testing.T) {
			require.Nil(t, scripted(t, c.founders, func(s *sim) {
				s.Keys = 1
				s.Outage = ms(100)
				op := s.bootHosts()
				require.True(t, s.await(patience, op.allServe))
				leader := op.readyLeader()
				h := op.hosts[int(leader.id)%c.founders]
				if c.unused {
					h = op.hosts[c.founders]
				}
				step := op.replacement(h, leader.files.record.ID)
				require.True(t, s.await(patience, func() bool { return step() || leader.memberAt(h).Learner }))
				require.False(t, s.await(10*electionTimeout, op.allServe))

				op.finish()
				require.True(t, s.await(patience, op.allServe))
				require.True(t, h.serves())
			}))
		})
	}
}

func TestRemovedHostIsAddedWithItsDirectory(t *testing.T) {
	require.Nil(t, scripted(t, 3, func(s *sim) {
		s.Keys = 1
		s.Outage = ms(100)
		op := s.bootHosts()
		require.True(t, s.await(patience, op.allServe))
		leader := op.readyLeader()
		h := op.hosts[leader.id%3]
		commit(t, leader, state.KindMemberRemove, &state.MemberChange{ID: h.member.id})
		op.add(leader, h)
		require.True(t, s.await(patience, func() bool { return leader.memberAt(h).ID != 0 }))

		op.finish()
		require.True(t, h.serves())
	}))
}
