//go:build helm

package chart

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
)

// The pod templates of the release "latchkey".
const (
	memberTemplate  = "StatefulSet/latchkey.spec.template"
	consoleTemplate = "Deployment/latchkey-console.spec.template"
)

type labels map[string]string

// labelsOf returns the labels of an object or a pod template.
func (o objects) labelsOf(t *testing.T, path string) labels {
	t.Helper()
	return decode[labels](t, o.at(t, path+".metadata.labels"))
}

func (l labels) match(selector labels) bool {
	for key, value := range selector {
		if l[key] != value {
			return false
		}
	}
	return true
}

func TestRecommendedLabels(t *testing.T) {
	all := render(t, "queues", allFeatures)
	require.Len(t, all, 11)
	for key := range all {
		want := labels{
			"app.kubernetes.io/name":       "latchkey",
			"app.kubernetes.io/instance":   "queues",
			"app.kubernetes.io/component":  "member",
			"app.kubernetes.io/version":    release.Current.Version,
			"app.kubernetes.io/managed-by": "Helm",
			"helm.sh/chart":                "latchkey-" + release.Current.Version,
		}
		if strings.HasSuffix(key, "-console") {
			want["app.kubernetes.io/component"] = "console"
		}
		require.Subset(t, all.labelsOf(t, key), want, key)
	}
}

func TestLabelsOfPods(t *testing.T) {
	all := render(t, "queues", allFeatures)
	require.Equal(t, labels{
		"app":                         "queues-latchkey",
		"app.kubernetes.io/name":      "latchkey",
		"app.kubernetes.io/instance":  "queues",
		"app.kubernetes.io/component": "member",
	}, all.labelsOf(t, "StatefulSet/queues-latchkey.spec.template"))
	require.Equal(t, labels{
		"app":                         "queues-latchkey-console",
		"app.kubernetes.io/name":      "latchkey",
		"app.kubernetes.io/instance":  "queues",
		"app.kubernetes.io/component": "console",
	}, all.labelsOf(t, "Deployment/queues-latchkey-console.spec.template"))
}

func TestVersionLabelIsValid(t *testing.T) {
	for tag, want := range map[string]string{
		"1.10":   "1.10",
		"1.11\n": "1.11",
		"1.2.3@sha256:" + strings.Repeat("f", 64): "1.2.3",
		"_nightly-":                      "nightly",
		strings.Repeat("a", 62) + "-rc1": strings.Repeat("a", 62),
	} {
		all := render(t, "latchkey", fmt.Sprintf("image: {tag: %q}", tag))
		got := decode[map[string]any](t, all.at(t, "StatefulSet/latchkey.metadata.labels"))
		require.Equal(t, want, got["app.kubernetes.io/version"], tag)
	}
}

func TestChartVersionChangesOnlyLabels(t *testing.T) {
	const values = allFeatures + "image: {tag: pinned}"
	before := render(t, "latchkey", values)
	dir := changedChart(t, "Chart.yaml", "{apiVersion: v2, name: latchkey, version: 9.0.0+build.1, appVersion: 9.0.0}")
	after := renderChart(t, dir, "latchkey", values)
	for key := range before {
		require.Equal(t, "latchkey-9.0.0_build.1", after.labelsOf(t, key)["helm.sh/chart"], key)
		require.Equal(t, before.at(t, key+".spec"), after.at(t, key+".spec"), key)
	}
}

// A user's own selectors may depend on these labels.
func TestUsersLabelsTakePrecedence(t *testing.T) {
	const own = `{app.kubernetes.io/name: store, app.kubernetes.io/component: "", helm.sh/chart: parent}`
	defaults := render(t, "latchkey", allFeatures)
	all := render(t, "latchkey", fmt.Sprintf(
		"{console: {enabled: true}, podLabels: %[1]s, monitoring: {enabled: true, labels: %[1]s}}", own))
	for _, path := range []string{
		memberTemplate, consoleTemplate, "ServiceMonitor/latchkey", "ServiceMonitor/latchkey-console", "PrometheusRule/latchkey",
	} {
		want := defaults.labelsOf(t, path)
		maps.Copy(want, decode[labels](t, own))
		require.Equal(t, want, all.labelsOf(t, path), path)
	}
	require.Equal(t, defaults.labelsOf(t, "StatefulSet/latchkey"), all.labelsOf(t, "StatefulSet/latchkey"))
}
