package admin

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

func responseOf(endpoint string, id uint64) probe {
	return probe{endpoint: endpoint, Response: health.Response{Status: client.Status{Endpoint: endpoint, ClusterID: 9, MemberID: id, Leader: 1}}}
}

func TestMembersAreJudgedAndNotTheirURLs(t *testing.T) {
	members := []client.Member{
		{ID: 1, Name: "a", ClientURLs: []string{"a"}},
		{ID: 2, Name: "b", ClientURLs: []string{"private", "b"}},
		{ID: 3, Name: "c", ClientURLs: []string{"c"}},
	}
	unreachable := probe{endpoint: "private", Response: health.Response{Err: client.ErrUnavailable}}
	probes := [][]probe{{responseOf("a", 1)}, {unreachable, responseOf("b", 2)}, {responseOf("c", 3)}}
	c := judgeProbes(members, probes)
	require.Equal(t, health.Healthy, c.grade, "one URL of a member is enough")
	require.Len(t, c.endpoints, 4)
	require.Equal(t, "b", c.members[1].check.endpoint)

	probes[2] = []probe{responseOf("c", 1)}
	c = judgeProbes(members, probes)
	require.Equal(t, health.Degraded, c.grade)
	require.EqualError(t, c.endpoints[3].err, "the address leads to member 0000000000000001, not 0000000000000003")
}

func TestMembersMayAlsoAdvertiseALoadBalancer(t *testing.T) {
	members := []client.Member{
		{ID: 1, Name: "a", ClientURLs: []string{"a", "shared"}},
		{ID: 2, Name: "b", ClientURLs: []string{"b", "shared"}},
	}
	probes := [][]probe{{responseOf("a", 1), responseOf("shared", 1)}, {responseOf("b", 2), responseOf("shared", 1)}}
	c := judgeProbes(members, probes)
	require.Equal(t, health.Healthy, c.grade)
	require.NoError(t, countUnhealthy(c.endpoints))

	probes[1][0].Response = health.Response{Err: client.ErrUnavailable}
	c = judgeProbes(members, probes)
	require.Equal(t, health.Unhealthy, c.grade, "another member does not respond for one that is down")
	require.EqualError(t, countUnhealthy(c.endpoints), "2 of 4 endpoints are not healthy")
}

// Several releases of etcd give their status only to root.
func TestMemberThatRefusesItsStatusPassesWithANote(t *testing.T) {
	members := []client.Member{{ID: 1, Name: "a", ClientURLs: []string{"a"}}}
	c := judgeProbes(members, [][]probe{{{endpoint: "a", Response: health.Response{Err: client.ErrPermissionDenied}}}})
	require.Equal(t, health.Healthy, c.grade)
	require.NoError(t, countUnhealthy(c.endpoints))
	require.Len(t, c.unchecked, 1)
	require.ErrorContains(t, c.unchecked[0], "member 0000000000000001: its id and alarms cannot be read")
}

func TestExpiredPeerCertificateIsUnhealthy(t *testing.T) {
	check := func(scheme, use string, left time.Duration) clusterCheck {
		members := []client.Member{
			{ID: 1, Name: "a", ClientURLs: []string{"a"}, PeerURLs: []string{scheme + "://a:2380"}},
			{ID: 2, Name: "b", ClientURLs: []string{"b"}, PeerURLs: []string{scheme + "://b:2380"}},
		}
		a := responseOf("a", 1)
		a.Status.Certificates = []client.CertificateExpiry{{Use: use, NotAfter: time.Now().Add(left)}}
		return judgeProbes(members, [][]probe{{a}, {responseOf("b", 2)}})
	}
	expired := check("https", "members", -time.Hour)
	require.Equal(t, health.Unhealthy, expired.grade)
	require.ErrorContains(t, expired.endpoints[0].err, "its peer certificate expired")
	require.Equal(t, health.Healthy, check("https", "members", time.Hour).grade)
	require.Equal(t, health.Healthy, check("https", "members-ca", -time.Hour).grade)
	require.Equal(t, health.Healthy, check("http", "members", -time.Hour).grade)
}
