//go:build deployment

package kubernetes_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/docker"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

const manifestPath = "deploy/kubernetes/latchkey.yaml"

// operator follows the manual, in a shell on the node control.
type operator struct {
	cluster  *cluster
	manual   *manual.Section
	manifest string // as shipped
	history  *history
}

func newOperator(t *testing.T, c *cluster) *operator {
	manifest, err := os.ReadFile(filepath.Join(checkout, manifestPath))
	require.NoError(t, err)
	return &operator{
		cluster:  c,
		manual:   manual.Read(t, filepath.Join(checkout, "docs/containers.md")).Find(t, "Kubernetes"),
		manifest: string(manifest),
		history:  &history{control: c.control},
	}
}

// steps returns the blocks of commands of a procedure. count keeps a new block from going untested.
func (o *operator) steps(t *testing.T, procedure string, count int) []string {
	t.Helper()
	blocks := o.manual.Find(t, procedure+" on Kubernetes").Blocks("sh")
	require.Len(t, blocks, count, "blocks of commands in %q", procedure)
	return blocks
}

// run runs each script once, and logs it with its output.
func (o *operator) run(t *testing.T, scripts ...string) {
	t.Helper()
	for _, script := range scripts {
		start := time.Now()
		out := o.cluster.control.Run(t, "exec 2>&1\n"+script)
		t.Logf("%s, for %v:\n%s\n%s", start.Format(time.TimeOnly), time.Since(start).Round(time.Second), script, out)
	}
}

// query returns a script's output.
func (o *operator) query(t *testing.T, script string) string {
	t.Helper()
	return o.cluster.control.Run(t, script)
}

// save writes the manifest that the manual's commands apply.
func (o *operator) save(t *testing.T, manifest string) {
	t.Helper()
	o.cluster.control.Write(t, manifestPath, manifest)
}

// check waits for a healthy cluster of so many voters, and compares each with the history.
func (o *operator) check(t *testing.T, voters int) {
	t.Helper()
	docker.Wait(t, waitTimeout, "the cluster is healthy", func() error {
		out, err := o.cluster.control.Try("kubectl exec latchkey-0 -- /latchkey health --cluster --output=json")
		if err != nil {
			return err
		}
		var health struct {
			Voters   int
			Learners []json.RawMessage
		}
		require.NoError(t, json.Unmarshal([]byte(out), &health))
		require.Equal(t, voters, health.Voters, out)
		require.Empty(t, health.Learners, out)
		return nil
	})
	o.cluster.wait(t, fmt.Sprintf("kubectl wait statefulset latchkey --for=jsonpath='{.status.readyReplicas}'=%d", voters))
	for n := range voters {
		o.history.check(t, podName(n))
	}
}

func (o *operator) memberID(t *testing.T, pod string) string {
	t.Helper()
	line := o.query(t, "kubectl exec latchkey-0 -- /latchkey member list | grep -F //"+pod+".")
	return strings.TrimSuffix(strings.Fields(line)[0], ",")
}

// uninstall deletes the members with their data.
func (o *operator) uninstall(t *testing.T) {
	t.Helper()
	o.run(t, "kubectl delete --cascade=foreground -f "+manifestPath, "kubectl delete pvc --all")
	o.history = &history{control: o.cluster.control}
}

func podName(n int) string {
	return fmt.Sprintf("latchkey-%d", n)
}

// replace is strings.ReplaceAll for a part that must be there.
func replace(t *testing.T, text, part, with string) string {
	t.Helper()
	require.Contains(t, text, part)
	return strings.ReplaceAll(text, part, with)
}
