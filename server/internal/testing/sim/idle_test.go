package sim

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Each heartbeat wakes the leader once for its timer, and once for each response. A follower wakes only for the heartbeat.
func TestIdleMembersWakeOnlyForHeartbeats(t *testing.T) {
	scenario(t, func(s *sim, leader, follower *member) {
		commit(t, leader, state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: 60})
		s.runUntil(s.now + electionTimeout)
		const heartbeats = 100
		leaderBefore, followerBefore := leader.timersFired, follower.timersFired
		s.runUntil(s.now + heartbeats*heartbeatInterval)
		looksForExpiry := int(heartbeats * heartbeatInterval / time.Second)
		require.InDelta(t, heartbeats+looksForExpiry, leader.timersFired-leaderBefore, 1)
		require.Equal(t, followerBefore, follower.timersFired)
	})
}

// The leader stays silent for a while after the pause, as when a whole machine has stalled. A pause counts as three
// ticks, and the next heartbeat comes within two ticks of the silence, which makes nine of the ten of an election timeout.
func TestPausedFollowerKeepsItsLeader(t *testing.T) {
	scenario(t, func(s *sim, leader, follower *member) {
		for range 20 { // each start draws another election timeout
			follower.kill()
			follower.restart()
			require.True(t, s.await(electionTimeout, s.agreed))
			tenure := follower.driver.Tenure()
			for pause := tick; pause <= electionTimeout+heartbeatInterval; pause += tick {
				s.runUntil(s.now + 2*heartbeatInterval + s.around(tick))
				follower.pausedUntil = s.now + pause
				s.net.cut(leader.id, follower.id)
				s.runUntil(follower.pausedUntil + 4*tick)
				s.net.join(leader.id, follower.id)
				s.runUntil(s.now + heartbeatInterval)
				require.NoError(t, tenure.Err(), "the follower has given up its leader after a pause of %v", pause)
			}
		}
	})
}

// Raft draws a follower's timeout from one to two election timeouts, less a tick.
func TestIdleFollowersNoticeASilentLeader(t *testing.T) {
	for phase := time.Duration(0); phase < heartbeatInterval; phase += tick / 4 {
		scenario(t, func(s *sim, leader, follower *member) {
			s.runUntil(s.now + electionTimeout + phase)
			leader.pausedUntil = s.now + time.Minute
			require.True(t, s.await(2*electionTimeout, func() bool { return follower.lead != leader.id }))
		})
	}
}

// The leader's pause for the long lease must not delay the end of the short one.
func TestLeaseEndsOnTimeInAnIdleCluster(t *testing.T) {
	const lateness = 60 * time.Millisecond // the lessor's interval, and a commit
	scenario(t, func(s *sim, leader, _ *member) {
		commit(t, leader, state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: 3600})
		for i := range int64(30) {
			s.runUntil(s.now + ms(37)*time.Duration(i))
			ttl := 1 + i%3
			commit(t, leader, state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: 2 + i, TTL: ttl})
			ended := s.await(time.Duration(ttl)*time.Second+lateness, func() bool { return leader.mach.LeaseCount() == 1 })
			require.True(t, ended, "lease %d with a TTL of %d s", 2+i, ttl)
		}
	})
}
