//go:build deployment

package kubernetes_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

// maxStall allows for a busy machine, but not for a quorum that waits until a cached address expires.
const maxStall = 10 * time.Second

func TestKubernetesProcedures(t *testing.T) {
	docker.Require(t)
	c := startCluster(t, build(t))
	// The parts mostly wait for DNS, so they overlap whatever the number of cores.
	var running sync.WaitGroup
	for name, procedures := range parts {
		running.Go(func() { runPart(t, c, name, procedures) })
	}
	running.Wait()
	runPart(t, c, "Nodes", nodeProcedures)
}

// A procedure continues with the members and the history that the one before it in its part left.
type procedure struct {
	name string
	run  func(*operator, *testing.T)
}

var parts = map[string][]procedure{
	"Chart": {
		{"LastRelease", (*operator).installLastRelease},
		{"Upgrade", (*operator).upgradeChart},
		{"FailedRollout", (*operator).undoRollout},
		{"PodLeftInPlace", (*operator).undoStuckRollout},
		{"MissingAccount", (*operator).undoMissingAccount},
		{"LostVolume", (*operator).loseVolume},
		{"Reinstall", (*operator).reinstall},
		{"LargerVolumes", (*operator).enlargeVolumes},
	},
	"Manifest": {
		{"LastRelease", (*operator).applyLastRelease},
		{"Upgrade", (*operator).applyManifest},
		{"MoveToChart", (*operator).moveToChart},
	},
	"TLS": {
		{"Install", (*operator).install},
		{"Switch", (*operator).switchToTLS},
		{"Console", (*operator).useConsole},
		{"Wildcards", (*operator).useWildcards},
	},
	"Scaling": {
		{"Grow", (*operator).grow},
		{"Shrink", (*operator).shrink},
		{"LargerReinstall", (*operator).reinstallLarger},
	},
	"Recovery": {
		{"Install", (*operator).install},
		{"DeletedPod", (*operator).deletePod},
		{"Restore", (*operator).restore},
		{"Backups", (*operator).backUp},
	},
}

// nodeProcedures cordon and stop nodes, which would disturb the other parts.
var nodeProcedures = []procedure{
	{"Install", (*operator).install},
	{"LostMajority", (*operator).loseMajority},
	{"DeadNode", (*operator).loseNode},
}

func runPart(t *testing.T, c *cluster, name string, procedures []procedure) {
	t.Run(name, func(t *testing.T) {
		o := newOperator(t, c, strings.ToLower(name))
		for _, p := range procedures {
			if !t.Run(p.name, func(t *testing.T) { p.run(o, t) }) {
				return
			}
		}
		o.uninstall(t)
	})
}

// withoutOutage runs a procedure under writes, which must go on.
func (o *operator) withoutOutage(t *testing.T, steps func()) {
	t.Helper()
	require.Less(t, o.history.during(t, steps).stall, maxStall, "the longest stall")
}

func (o *operator) start(t *testing.T, members int, values ...string) {
	o.setValues(t, append(values, fmt.Sprint("members: ", members))...)
	o.run(t, o.steps(t, "Start", 1)...)
	o.check(t, members)
}

func (o *operator) rollOut(t *testing.T, values ...string) {
	o.setValues(t, values...)
	o.run(t, o.steps(t, "Change settings or upgrade", 2)[0])
}

func (o *operator) install(t *testing.T) {
	o.start(t, 3)
	o.history.during(t, func() {})
}

func (o *operator) upgrade(t *testing.T) {
	o.withoutOutage(t, func() { o.rollOut(t) })
	o.check(t, 3)
	o.checkVersion(t, release.Current.Version)
}

func (o *operator) checkVersion(t *testing.T, version string) {
	for n := range 3 {
		require.Contains(t, o.query(t, "kubectl exec "+podName(n)+" -- /latchkey version"), version)
	}
}

func (o *operator) waitForExit(t *testing.T, pod string) {
	o.wait(t, "kubectl wait pod "+pod+" --for=jsonpath='{.status.containerStatuses[0].lastState.terminated.exitCode}'")
}

// deletePod deletes each pod in turn, so also the leader's and the one that the writer is connected to.
func (o *operator) deletePod(t *testing.T) {
	o.withoutOutage(t, func() {
		for n := range 3 {
			o.run(t, "kubectl delete pod "+podName(n))
			o.check(t, 3)
		}
	})
	o.check(t, 3)
}

func (o *operator) loseVolume(t *testing.T) {
	before := o.memberID(t, "latchkey-2")
	o.withoutOutage(t, func() { o.run(t, o.steps(t, "Replace a member", 2)...) })
	o.check(t, 3)
	require.NotEqual(t, before, o.memberID(t, "latchkey-2"))
}

func (o *operator) reinstall(t *testing.T) {
	o.run(t, o.steps(t, "Uninstall", 2)[0])
	require.Empty(t, o.query(t, podIDs))
	o.refused(t, helmInstall+" --set=members=1", "#shrink")
	o.start(t, 3)
}

func (o *operator) enlargeVolumes(t *testing.T) {
	before := o.query(t, podIDs)
	o.setValues(t, "storage: {size: 16Gi}")
	o.refused(t, helmUpgrade, "#change-the-volumes")
	o.run(t, o.steps(t, "Change the volumes", 2)...)
	o.run(t, awaitRollout)
	o.check(t, 3)
	require.Equal(t, before, o.query(t, podIDs), "pods were restarted")
}

func (o *operator) restore(t *testing.T) {
	o.run(t, o.steps(t, "Take a snapshot out", 1)...)
	saved := len(o.history.acknowledged)
	o.history.during(t, func() {})

	steps := o.steps(t, "Restore", 4)
	o.run(t, steps[0])
	o.refused(t, helmUpgrade, "during a recovery")
	o.run(t, steps[1:]...)
	o.history.rewind(saved)
	o.check(t, 3)
	o.history.during(t, func() {})
	o.check(t, 3)
	o.checkRelease(t)
}

// checkRelease checks that a procedure has left the objects as Helm made them, and that Helm can still apply them.
func (o *operator) checkRelease(t *testing.T) {
	o.run(t, "helm get manifest latchkey | kubectl diff -f -", helmUpgrade)
}

// loseMajority keeps latchkey-2, whose pod is created last. Until the last step, its node is the only one that the
// other pods could get.
func (o *operator) loseMajority(t *testing.T) {
	o.run(t, "kubectl delete pvc data-latchkey-0 data-latchkey-1 --wait=false", "kubectl delete pod latchkey-0 latchkey-1")
	o.waitForExit(t, "latchkey-0")
	o.waitForExit(t, "latchkey-1")

	survivor := strings.NewReplacer("latchkey-0", "latchkey-2", "latchkey-2", "latchkey-0", `"start": 0`, `"start": 2`)
	steps := o.steps(t, "Recover from a lost majority", 5)
	otherNodes := "--selector=kubernetes.io/hostname!=" + o.nodeOf(t, "latchkey-2")
	o.run(t, "kubectl cordon "+otherNodes)
	for _, step := range steps[:4] {
		o.run(t, survivor.Replace(step))
	}
	o.run(t, "kubectl uncordon "+otherNodes, survivor.Replace(steps[4]))
	o.check(t, 3)
	o.history.during(t, func() {})
	o.check(t, 3)
	o.checkRelease(t)
}

func (o *operator) loseNode(t *testing.T) {
	node := o.nodeOf(t, "latchkey-2")
	// The stall has no bound: the service leads to the dead pod until Kubernetes has noticed.
	o.history.during(t, func() {
		// As in a power failure, no connection is closed.
		o.cluster.nodes[node].Run(t, "ip link set eth0 down")
		docker.Run(t, "kill", string(o.cluster.nodes[node]))
		o.run(t, replace(t, o.steps(t, "Remove a dead node", 1)[0], "NAME", node))
		o.run(t, o.steps(t, "Replace a member", 2)...)
	})
	o.check(t, 3)
}

func (o *operator) nodeOf(t *testing.T, pod string) string {
	return o.query(t, "kubectl get pod "+pod+" --output=jsonpath='{.spec.nodeName}'")
}
