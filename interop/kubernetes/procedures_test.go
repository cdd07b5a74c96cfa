//go:build deployment

package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

// maxStall allows for a busy machine, but not for a quorum that waits until a cached address expires.
const maxStall = 10 * time.Second

// Each procedure continues with the members and the history that the one before it left.
func TestKubernetesProcedures(t *testing.T) {
	docker.Require(t)
	o := newOperator(t, startCluster(t, build(t)))
	for _, p := range o.procedures() {
		if !t.Run(p.name, p.run) {
			return
		}
	}
}

type procedure struct {
	name string
	run  func(*testing.T)
}

func (o *operator) procedures() []procedure {
	return []procedure{
		{"Found", o.found},
		{"TLS", o.useTLS},
		{"FoundLastRelease", o.foundLastRelease},
		{"Upgrade", o.upgrade},
		{"FailedRollout", o.undoRollout},
		{"DeletedPod", o.deletePod},
		{"LostVolume", o.loseVolume},
		{"Grow", o.grow},
		{"Shrink", o.shrink},
		{"Restore", o.restore},
		{"LostMajority", o.loseMajority},
		{"DeadNode", o.loseNode},
	}
}

// withoutOutage runs a procedure under writes, which must go on.
func (o *operator) withoutOutage(t *testing.T, steps func()) {
	t.Helper()
	require.Less(t, o.history.during(t, steps).stall, maxStall, "the longest stall")
}

func (o *operator) start(t *testing.T, manifest string) {
	o.save(t, manifest)
	o.run(t, o.steps(t, "Start", 1)...)
	o.check(t, 3)
}

func (o *operator) rollOut(t *testing.T, manifest string) {
	o.save(t, manifest)
	o.run(t, o.steps(t, "Change settings or upgrade", 1)...)
}

func (o *operator) found(t *testing.T) {
	o.start(t, o.manifest)
	o.history.during(t, func() {})
	o.check(t, 3)
	o.uninstall(t)
}

func (o *operator) foundLastRelease(t *testing.T) {
	o.start(t, onHost(t, checkout, "git", "show", lastRelease.Commit+":"+manifestPath))
	o.checkVersion(t, lastRelease.Version)
}

func (o *operator) upgrade(t *testing.T) {
	o.withoutOutage(t, func() { o.rollOut(t, o.manifest) })
	o.check(t, 3)
	o.checkVersion(t, release.Current.Version)
}

func (o *operator) checkVersion(t *testing.T, version string) {
	for n := range 3 {
		require.Contains(t, o.query(t, "kubectl exec "+podName(n)+" -- /latchkey version"), version)
	}
}

func (o *operator) undoRollout(t *testing.T) {
	const otherPods = "kubectl get pod latchkey-0 latchkey-1 --output=jsonpath='{.items[*].metadata.uid}'"
	before := o.query(t, otherPods)
	o.withoutOutage(t, func() {
		o.save(t, replace(t, o.manifest, "args: [server]", "args: [server, --misspelled]"))
		o.run(t, "kubectl apply -f "+manifestPath)
		o.waitForExit(t, "latchkey-2")
		o.save(t, o.manifest)
		o.run(t, "kubectl apply -f "+manifestPath, "kubectl rollout status statefulset latchkey")
	})
	o.check(t, 3)
	require.Equal(t, before, o.query(t, otherPods), "the rollout went on")
}

func (o *operator) waitForExit(t *testing.T, pod string) {
	o.cluster.wait(t, "kubectl wait pod "+pod+" --for=jsonpath='{.status.containerStatuses[0].lastState.terminated.exitCode}'")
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

func (o *operator) grow(t *testing.T) {
	member := func(n int) string {
		return fmt.Sprintf(",%[1]s=http://%[1]s.latchkey-peers.$(POD_NAMESPACE).svc:2380", podName(n))
	}
	five := replace(t, o.manifest, member(2), member(2)+member(3)+member(4))
	steps := o.steps(t, "Grow", 2)
	o.withoutOutage(t, func() {
		o.save(t, five)
		o.run(t, steps[0])
		o.save(t, replace(t, five, "replicas: 3", "replicas: 5"))
		o.run(t, "kubectl apply -f "+manifestPath, steps[1])
	})
	o.check(t, 5)
}

func (o *operator) shrink(t *testing.T) {
	steps := o.steps(t, "Shrink", 2)
	o.withoutOutage(t, func() {
		for _, n := range []int{4, 3} {
			// The removal is refused while the others have only just connected.
			o.cluster.wait(t, replace(t, steps[0], "ID", o.memberID(t, podName(n))))
			o.run(t, replace(t, steps[1], "4", fmt.Sprint(n)))
		}
		o.rollOut(t, o.manifest)
	})
	o.check(t, 3)
}

func (o *operator) restore(t *testing.T) {
	o.run(t, o.steps(t, "Take a snapshot out", 1)...)
	saved := len(o.history.acknowledged)
	o.history.during(t, func() {})

	o.run(t, o.steps(t, "Restore", 4)...)
	o.history.rewind(saved)
	o.check(t, 3)
	o.history.during(t, func() {})
	o.check(t, 3)
	o.run(t, "kubectl diff -f "+manifestPath)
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
	o.run(t, "kubectl diff -f "+manifestPath)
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
