//go:build helm

package chart

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
)

var rewrite = flag.Bool("rewrite", false, "render the manifest from the chart, and copy the alert rules into the chart")

const (
	manifestPath   = "deploy/kubernetes/latchkey.yaml"
	manifestHeader = `# Three members, each with a volume of its own:
#
#   kubectl apply -f deploy/kubernetes/latchkey.yaml
#
# Clients in the cluster connect to latchkey:2379. Put your registry before the image's name, and check the size of the
# volumes. The number of replicas is the number of members in ETCD_INITIAL_CLUSTER. docs/containers.md says how to use TLS,
# back up, upgrade, replace a member, grow, shrink and restore.
#
# The NetworkPolicy admits only pods of the same namespace, if the network plugin enforces policies.
#
# Apply a change only while all members are healthy: a rollout restarts a pod even if another is down, and does not consult
# the PodDisruptionBudget.
#
# tests/chart renders this file from deploy/helm with the default values.
`
)

// helmLabels matches the labels that are wrong on objects that kubectl applies.
var helmLabels = regexp.MustCompile(`(?m)^ +(app\.kubernetes\.io/managed-by|helm\.sh/chart): .*\n`)

func TestLint(t *testing.T) {
	for _, values := range []string{"", allFeatures} {
		report, err := helm(t, values, "lint", "--strict", chartDir)
		require.NoError(t, err)
		require.NotContains(t, report, "[INFO]", "--strict accepts recommendations")
	}
}

func TestIconExists(t *testing.T) {
	chart := decode[struct{ Icon string }](t, read(t, "deploy/helm/Chart.yaml"))
	require.FileExists(t, checkout+strings.TrimPrefix(chart.Icon, "https://raw.githubusercontent.com/latchkey-go/latchkey/main/"))
}

func TestVersion(t *testing.T) {
	chart := decode[struct {
		Version    string
		AppVersion string `yaml:"appVersion"`
	}](t, read(t, "deploy/helm/Chart.yaml"))
	require.Equal(t, release.Current.Version, chart.Version)
	require.Equal(t, release.Current.Version, chart.AppVersion)
}

// A release replaces this line with the published image.
func TestRepositoryLineIsUnique(t *testing.T) {
	require.Equal(t, 1, strings.Count(read(t, "deploy/helm/values.yaml"), "repository: latchkey"))
}

func TestManifestIsRendered(t *testing.T) {
	text, err := helm(t, "", "template", "latchkey", chartDir, "--namespace=shop")
	require.NoError(t, err)
	require.NotContains(t, text, "shop", "the manifest is for any namespace")
	text = helmLabels.ReplaceAllString(text, "")
	require.NotContains(t, strings.ToLower(text), "helm")

	text = regexp.MustCompile(`(?m)^(# Source: .*)?\n`).ReplaceAllString(text, "")
	text = manifestHeader + strings.TrimPrefix(text, "---\n")
	if *rewrite {
		require.NoError(t, os.WriteFile(checkout+manifestPath, []byte(text), 0o600))
	}
	require.Equal(t, text, read(t, manifestPath), "change the chart, and run this test with -rewrite")
}

func TestManifestAppliesOverLastRelease(t *testing.T) {
	released := parse(t, run(t, "git", "show", lastRelease.Commit+":"+manifestPath))
	current := parse(t, read(t, manifestPath))
	for key := range released {
		require.Contains(t, current, key)
	}
	for _, path := range []string{
		// Kubernetes refuses to change these.
		members + "selector", members + "serviceName", members + "podManagementPolicy", members + "volumeClaimTemplates",
		// The members, their data and their clients depend on these.
		members + "replicas", member + "volumeMounts.data", member + "env.ETCD_DATA_DIR", member + "env.ETCD_NAME",
		member + "env.ETCD_INITIAL_CLUSTER", member + "env.ETCD_INITIAL_ADVERTISE_PEER_URLS",
		"Service/latchkey.spec", "Service/latchkey-peers.spec", "PodDisruptionBudget/latchkey.spec",
	} {
		require.NotEqual(t, "null", released.at(t, path), path)
		require.YAMLEq(t, released.at(t, path), current.at(t, path), path)
	}
}

func TestManualValuesRender(t *testing.T) {
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(read(t, "docs/containers.md"), -1)
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		render(t, "latchkey", block[1])
	}
}

func TestRefusalsLinkToHeadings(t *testing.T) {
	manual := strings.ToLower(read(t, "docs/containers.md"))
	anchors := regexp.MustCompile(`%s#([a-z-]+)`).FindAllStringSubmatch(read(t, "deploy/helm/templates/_checks.tpl"), -1)
	require.NotEmpty(t, anchors)
	for _, anchor := range anchors {
		require.Contains(t, manual, "# "+strings.ReplaceAll(anchor[1], "-", " ")+"\n")
	}
}
