package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

func TestOverviewIsHealthyOnlyIfTheVerdictIs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for finding, fault := range map[string]func(*sampler.Member){
			"":                          func(*sampler.Member) {},
			"has not started":           func(m *sampler.Member) { m.ClientURLs, m.Err = nil, sampler.ErrNotAsked },
			"does not respond":          func(m *sampler.Member) { m.Err = client.ErrUnavailable },
			"does not respond at m3":    func(m *sampler.Member) { m.Status.MemberID = 2 },
			"cannot be asked":           func(m *sampler.Member) { m.Err = sampler.ErrNotAsked },
			"does not tell you":         func(m *sampler.Member) { m.Err = client.ErrPermissionDenied },
			"is a learner":              func(m *sampler.Member) { m.Learner = true },
			"has no leader":             func(m *sampler.Member) { m.Status.Leader = 0 },
			"reports an alarm [NOSPACE": func(m *sampler.Member) { m.Status.Errors = []string{"NOSPACE"} },
			"claim to be the leader":    func(m *sampler.Member) { m.Status.Leader = 3 },
			"2 different clusters":      func(m *sampler.Member) { m.Status.ClusterID = 8 },
			"(members) that expired": func(m *sampler.Member) {
				m.PeerURLs = []string{"https://m3"}
				m.Status.Certificates = []client.CertificateExpiry{{Use: "members", NotAfter: time.Now().Add(-time.Hour)}}
			},
		} {
			cluster := sampler.Cluster{At: time.Now().Add(time.Hour), Leader: 1, Usage: client.Usage{Quota: 100}}
			for id := uint64(1); id <= 3; id++ {
				name := fmt.Sprint("m", id)
				cluster.Members = append(cluster.Members, sampler.Member{
					Member: client.Member{ID: id, Name: name, ClientURLs: []string{name}},
					Status: client.Status{ClusterID: 9, MemberID: id, Leader: 1, LatchkeyVersion: "0.4.0"},
				})
			}
			fault(&cluster.Members[2])
			o := newOverview(newClusterPage(cluster, nil))
			o.examined(areaRecipes)
			require.Equal(t, finding == "" || finding == "does not tell you" || finding == "is a learner", o.Health.Grade == health.Healthy, finding)
			require.Equal(t, finding == "", o.rank(false).Healthy, finding)
			require.Contains(t, fmt.Sprint(findingLines(o.findings)), finding)
			require.LessOrEqual(t, len(o.findings), 1, "one fault is one finding: %s", finding)
		}
	})
}
