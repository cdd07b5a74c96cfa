//go:build deployment

package kubernetes_test

import (
	"fmt"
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

// rollBackAfter breaks the rollout at latchkey-2, and follows the manual to undo the change.
func (o *operator) rollBackAfter(t *testing.T, breakRollout func()) {
	const otherPods = "kubectl get pod latchkey-0 latchkey-1 --output=jsonpath='{.items[*].metadata.uid}'"
	before := o.query(t, otherPods)
	o.withoutOutage(t, func() {
		breakRollout()
		o.run(t, o.steps(t, "Change settings or upgrade", 2)[1])
	})
	o.check(t, 3)
	require.Equal(t, before, o.query(t, otherPods), "the rollout went on")
}

func (o *operator) applyInvalidSetting(t *testing.T) {
	o.run(t, helmUpgrade+" --set='extraEnv[0].name=ETCD_ELECTION_TIMEOUT,extraEnv[0].value=soon'")
	o.waitForExit(t, "latchkey-2")
}

func (o *operator) undoRollout(t *testing.T) {
	o.rollBackAfter(t, func() { o.applyInvalidSetting(t) })
}

// undoStuckRollout uses a partition to keep the controller from replacing the broken pod. The first versions of
// Kubernetes 1.35 leave that pod in place without one.
func (o *operator) undoStuckRollout(t *testing.T) {
	const partition = `kubectl patch statefulset latchkey --patch='{"spec": {"updateStrategy": {"rollingUpdate": {"partition": %d}}}}'`
	o.rollBackAfter(t, func() {
		o.applyInvalidSetting(t)
		o.run(t, fmt.Sprintf(partition, 3))
	})
	o.run(t, fmt.Sprintf(partition, 0))
}

// undoMissingAccount undoes a change after which Kubernetes refuses to create the pod.
func (o *operator) undoMissingAccount(t *testing.T) {
	o.rollBackAfter(t, func() {
		o.run(t, helmUpgrade+" --set=serviceAccountName=missing")
		o.wait(t, `kubectl events --for=statefulset/latchkey | grep 'serviceaccount "missing" not found'`)
	})
	require.Equal(t, "default", o.query(t, "kubectl get pod latchkey-2 --output=jsonpath='{.spec.serviceAccountName}'"))
}
