package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

var now = time.Unix(1_000_000, 0)

func expireCertificate(m *Observation) {
	m.Member.PeerURLs = []string{"https://peer"}
	m.Status.Certificates = []client.CertificateExpiry{{Use: "members-outgoing", NotAfter: now.Add(-time.Second)}}
}

// soundCluster returns three voters, of which the first leads, and a learner.
func soundCluster() []Observation {
	var members []Observation
	for id := uint64(1); id <= 4; id++ {
		url := fmt.Sprint("m", id)
		members = append(members, Observation{
			Member:   client.Member{ID: id, Name: url, ClientURLs: []string{url}, Learner: id == 4},
			Response: Response{Status: client.Status{Endpoint: url, ClusterID: 9, MemberID: id, Leader: 1}},
		})
	}
	return members
}

func TestEveryFaultLowersTheGrade(t *testing.T) {
	fail := func(err error) func(*Observation) {
		return func(m *Observation) { m.Response = Response{Err: err} }
	}
	for name, c := range map[string]struct {
		fault  func(*Observation)
		want   Condition
		absent bool
	}{
		"never started":  {func(m *Observation) { m.Member.ClientURLs, m.Err = nil, ErrNotAsked }, NotStarted, true},
		"down":           {fail(client.ErrUnavailable), Down, true},
		"another member": {func(m *Observation) { m.Status.MemberID = 1 }, Displaced, true},
		"no leader":      {func(m *Observation) { m.Status.Leader = 0 }, Leaderless, false},
		"read refused":   {fail(client.ErrNoLeader), Leaderless, false},
		"alarm":          {func(m *Observation) { m.Status.Errors = []string{"alarm:NOSPACE"} }, Alarmed, false},
		"expired":        {expireCertificate, Expired, false},
		"not asked":      {fail(ErrNotAsked), NotAsked, false},
	} {
		t.Run(name, func(t *testing.T) {
			members := soundCluster()
			require.Equal(t, Healthy, Judge(members, now).Grade)
			// The learner, then one voter, then a majority of them.
			for n, grade := range []Grade{Degraded, Degraded, Unhealthy} {
				i := len(members) - 1 - n
				c.fault(&members[i])
				v := Judge(members, now)
				require.Equal(t, grade, v.Grade)
				require.Equal(t, c.want, v.Members[i].Condition)
				require.Error(t, v.Members[i].Err)
				require.Equal(t, c.absent && grade == Unhealthy, v.QuorumLost())
			}
		})
	}
}

func TestRefusedStatusIsNoFault(t *testing.T) {
	members := soundCluster()
	for i := range members {
		members[i].Response = Response{Err: client.ErrPermissionDenied}
	}
	members[3].Err = client.ErrNotSupported // the learner's response to a login
	v := Judge(members, now)
	require.Equal(t, Healthy, v.Grade)
	require.Equal(t, Refused, v.Members[0].Condition)
	require.Error(t, v.Members[0].Err)
}

func TestOnlyMemberNeedsNoPeerCertificate(t *testing.T) {
	members := soundCluster()[:1]
	expireCertificate(&members[0])
	require.Equal(t, Healthy, Judge(members, now).Grade)
}

func TestNoMembersAreNotHealthy(t *testing.T) {
	require.Equal(t, Unhealthy, Judge(nil, now).Grade)
}

func TestSplitClusterIsUnhealthy(t *testing.T) {
	members := soundCluster()
	members[2].Status.Leader = 3
	v := Judge(members, now)
	require.Equal(t, Unhealthy, v.Grade)
	require.ErrorContains(t, v.Split, "2 members claim to be the leader: 0000000000000001 at m1, 0000000000000003 at m3")

	members = soundCluster()
	members[1].Status.ClusterID = 8
	v = Judge(members, now)
	require.Equal(t, Unhealthy, v.Grade)
	require.ErrorContains(t, v.Split, "2 different clusters")
}

func TestTwoAddressesOfTheLeaderAreNoSplit(t *testing.T) {
	leader := soundCluster()[0].Status
	alias := leader
	alias.Endpoint = "alias"
	require.NoError(t, CheckOneCluster([]client.Status{leader, alias}))
}

func TestFullStoreKeepsTheFailureTolerance(t *testing.T) {
	const full, corrupt = "memberID:1 alarm:NOSPACE", "memberID:3 alarm:CORRUPT"
	now := time.Now()
	for name, c := range map[string]struct {
		change func(third *Observation)
		want   int
	}{
		"all run":        {func(*Observation) {}, 1},
		"one is down":    {func(o *Observation) { o.Err = client.ErrUnavailable }, 0},
		"one is corrupt": {func(o *Observation) { o.Status.Errors = []string{full, corrupt} }, 0},
		"split":          {func(o *Observation) { o.Status.Leader = 3 }, 0},
		"an expired certificate": {func(o *Observation) {
			o.Status.Certificates = []client.CertificateExpiry{{Use: "members", NotAfter: now.Add(-time.Hour)}}
		}, 0},
	} {
		var members []Observation
		for id := uint64(1); id <= 3; id++ {
			status := client.Status{MemberID: id, Leader: 1, Errors: []string{full}}
			members = append(members, Observation{Member: client.Member{ID: id}, Response: Response{Status: status}})
		}
		c.change(&members[2])
		v := Judge(members, now)
		require.Equal(t, Unhealthy, v.Grade, name)
		require.Equal(t, c.want, v.FailureTolerance(), name)
	}
}
