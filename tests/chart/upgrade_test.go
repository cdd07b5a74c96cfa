//go:build helm

package chart

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
)

var lastRelease = release.Earlier[len(release.Earlier)-1]

// releasedChart returns the directory of the last release's chart.
func releasedChart(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	archive := filepath.Join(dir, "deploy.tar")
	run(t, "git", "-C", checkout, "archive", "--output="+archive, lastRelease.Commit, "deploy")
	run(t, "tar", "-C", dir, "-xf", archive)
	return copyChart(t, filepath.Join(dir, "deploy/helm"))
}

func TestChartUpgradesLastRelease(t *testing.T) {
	dir := releasedChart(t)
	for name, values := range map[string]string{
		"latchkey": allFeatures,
		"queues":   "{members: 5, storage: {size: 10G, className: fast}, antiAffinity: preferred, podLabels: {app.kubernetes.io/name: a}}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			released := renderChart(t, dir, name, values)
			current := render(t, name, values)
			require.NotEmpty(t, released)
			for key := range released {
				require.Contains(t, current, key)
				for _, path := range []string{
					// Kubernetes refuses to change these in a StatefulSet or a Deployment.
					"selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates",
					// During a rollout, these must select the old pods too.
					"template.spec.affinity",
				} {
					path = key + ".spec." + path
					require.Equal(t, released.at(t, path), current.at(t, path), path)
				}
				for _, path := range []string{key, key + ".spec.template"} {
					kept := released.labelsOf(t, path)
					delete(kept, "app.kubernetes.io/version")
					delete(kept, "helm.sh/chart")
					require.Subset(t, current.labelsOf(t, path), kept, path)
				}
			}
		})
	}
}

// "helm upgrade --reuse-values" takes the defaults from the installed chart, so newer values are missing.
func TestChartRendersWithLastReleasesDefaults(t *testing.T) {
	defaults := run(t, "git", "show", lastRelease.Commit+":deploy/helm/values.yaml")
	reused := renderChart(t, changedChart(t, "values.yaml", defaults), "latchkey", allFeatures)
	current := render(t, "latchkey", allFeatures)
	require.Len(t, reused, len(current))
	for key := range current {
		require.Equal(t, current.at(t, key), reused.at(t, key), key)
	}
}
