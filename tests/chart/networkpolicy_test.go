//go:build helm

package chart

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// pod is one end of a connection.
type pod struct {
	namespace string
	labels    labels
}

// selector is the part of Kubernetes' label selector that the chart uses.
type selector struct {
	MatchLabels      labels `yaml:"matchLabels"`
	MatchExpressions []struct {
		Key, Operator string
		Values        []string
	} `yaml:"matchExpressions"`
}

func (s selector) selects(l labels) bool {
	for _, e := range s.MatchExpressions {
		if e.Operator != "In" || !slices.Contains(e.Values, l[e.Key]) {
			return false
		}
	}
	return l.match(s.MatchLabels)
}

// source is an element of a rule's "from", in a policy of the namespace "shop".
type source struct {
	Pods       selector  `yaml:"podSelector"`
	Namespaces *selector `yaml:"namespaceSelector"`
}

func (s source) selects(p pod) bool {
	inNamespace := p.namespace == "shop"
	if s.Namespaces != nil {
		inNamespace = s.Namespaces.selects(labels{"kubernetes.io/metadata.name": p.namespace})
	}
	return inNamespace && s.Pods.selects(p.labels)
}

type policyPort struct {
	Protocol string
	Port     int
}

type ingressRule struct {
	Ports []policyPort
	From  []source
}

// admits follows Kubernetes, where an empty list matches everything.
func (r ingressRule) admits(from pod, port int) bool {
	if len(r.Ports) > 0 && !slices.Contains(r.Ports, policyPort{"TCP", port}) {
		return false
	}
	return len(r.From) == 0 || slices.ContainsFunc(r.From, func(s source) bool { return s.selects(from) })
}

// openPorts returns which of the chart's ports the policies leave open between two pods.
func (o objects) openPorts(t *testing.T, from, to pod) []int {
	t.Helper()
	ports := []int{2379, 2380, 2381, 2390, 2391}
	isolated := false
	var rules []ingressRule
	for key := range o {
		if !strings.HasPrefix(key, "NetworkPolicy/") {
			continue
		}
		o.expect(t, fields{key + ".spec.policyTypes": "[Ingress]"})
		if decode[selector](t, o.at(t, key+".spec.podSelector")).selects(to.labels) {
			isolated = true
			rules = append(rules, decode[[]ingressRule](t, o.at(t, key+".spec.ingress"))...)
		}
	}
	return slices.DeleteFunc(ports, func(port int) bool {
		return isolated && !slices.ContainsFunc(rules, func(r ingressRule) bool { return r.admits(from, port) })
	})
}

func TestNetworkPolicies(t *testing.T) {
	const values = allFeatures + `
podLabels: {app.kubernetes.io/component: own, app.kubernetes.io/instance: own}
networkPolicy: {namespaces: [billing, "123"]}
`
	defaults := run(t, "git", "show", lastRelease.Commit+":deploy/helm/values.yaml")
	for name, dir := range map[string]string{"installed": chartDir, "reused values": changedChart(t, "values.yaml", defaults)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := renderChart(t, dir, "latchkey", values)
			members := pod{"shop", all.labelsOf(t, memberTemplate)}
			console := pod{"shop", all.labelsOf(t, consoleTemplate)}
			otherRelease := pod{"shop", render(t, "queues", values).labelsOf(t, "StatefulSet/queues-latchkey.spec.template")}

			require.Equal(t, []int{2379, 2380, 2381}, all.openPorts(t, members, members))
			for _, client := range []pod{console, otherRelease, {"shop", nil}, {"123", nil}, {"billing", members.labels}} {
				require.Equal(t, []int{2379, 2381}, all.openPorts(t, client, members), client)
				require.Equal(t, []int{2390}, all.openPorts(t, client, console), client)
			}
			stranger := pod{"other", members.labels}
			require.Empty(t, all.openPorts(t, stranger, members))
			require.Empty(t, all.openPorts(t, stranger, console))
			require.Len(t, all.openPorts(t, stranger, otherRelease), 5, "a release isolates only its own pods")
		})
	}
}

func TestManifestAdmitsOnlyItsNamespace(t *testing.T) {
	all := parse(t, read(t, manifestPath))
	members := pod{"shop", all.labelsOf(t, memberTemplate)}
	require.Equal(t, []int{2379, 2380, 2381}, all.openPorts(t, members, members))
	require.Equal(t, []int{2379, 2381}, all.openPorts(t, pod{"shop", nil}, members))
	require.Empty(t, all.openPorts(t, pod{"other", members.labels}, members))
}
