package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
)

// Each letter is a member: a voter that is up, one that is down, or a learner.
func TestFailureTolerance(t *testing.T) {
	for cluster, want := range map[string]int{
		"u": 0, "uu": 0, "uuu": 1, "uuuu": 1, "uuuuu": 2, "uul": 0, "uuul": 1, "uud": 0, "udd": 0, "uuuud": 1,
	} {
		var members []client.Member
		var probes [][]probe
		for i, kind := range cluster {
			m := client.Member{ID: uint64(i + 1), Name: "m", ClientURLs: []string{"m"}, Learner: kind == 'l'}
			p := responseOf("m", m.ID)
			if kind == 'd' {
				p.Err = client.ErrUnavailable
			}
			members = append(members, m)
			probes = append(probes, []probe{p})
		}
		require.Equal(t, want, judgeProbes(members, probes).summary.FailureTolerance, cluster)
	}
}

func TestSummaryNamesAnUnfinishedUpgrade(t *testing.T) {
	upgrade := func(clusterVersion int, releases ...string) string {
		var members []client.Member
		var probes [][]probe
		for i, version := range releases {
			m := client.Member{ID: uint64(i + 1), Name: "m", ClientURLs: []string{"m"}}
			p := responseOf("m", m.ID)
			p.Status.LatchkeyVersion = version
			p.Status.ClusterVersion = clusterVersion
			members = append(members, m)
			probes = append(probes, []probe{p})
		}
		return judgeProbes(members, probes).summary.Upgrade
	}
	current := release.Current
	require.Empty(t, upgrade(0, "", ""), "etcd")
	require.Empty(t, upgrade(3, "0.3.0", "0.3.0"))
	require.Empty(t, upgrade(current.ClusterVersion, current.Version, current.Version+"+29655fe00000"))
	require.Contains(t, upgrade(3, current.Version, "0.3.0"), "0.3.0 and "+current.Version)
	require.Contains(t, upgrade(3, current.Version, current.Version), "--max-cluster-version")
	require.Contains(t, upgrade(4, "0.5.0", "0.5.0"), "run 0.5.0 without --max-cluster-version")
}
