//go:build deployment

package kubernetes_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
)

const (
	withConsole  = "console: {enabled: true}"
	awaitConsole = "kubectl rollout status deployment latchkey-console"
)

// installLastRelease includes the console, whose Deployment also has a selector that cannot change.
func (o *operator) installLastRelease(t *testing.T) {
	o.setValues(t, withConsole)
	o.run(t, replace(t, o.steps(t, "Start", 1)[0], "deploy/helm", "/shared/deploy/helm"), awaitConsole)
	o.check(t, 3)
	o.checkVersion(t, lastRelease.Version)
}

func (o *operator) upgradeChart(t *testing.T) {
	o.run(t, "helm upgrade latchkey deploy/helm --reuse-values --dry-run=server > /dev/null")
	o.withoutOutage(t, func() { o.rollOut(t, withConsole) })
	o.run(t, awaitConsole)
	o.check(t, 3)
	o.checkVersion(t, release.Current.Version)
	o.checkRelease(t)

	const selector = "app.kubernetes.io/instance=latchkey,app.kubernetes.io/component=member"
	require.ElementsMatch(t, []string{
		"pod/latchkey-0", "pod/latchkey-1", "pod/latchkey-2", "statefulset.apps/latchkey",
		"service/latchkey", "service/latchkey-peers", "poddisruptionbudget.policy/latchkey",
	}, strings.Fields(o.query(t, "kubectl get pod,statefulset,service,pdb --output=name --selector="+selector)))
}
