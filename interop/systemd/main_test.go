//go:build deployment

package systemd_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

const checkout = "../.."

// TestSystemd runs each scenario on three new machines.
func TestSystemd(t *testing.T) {
	docker.Require(t)
	image := buildImage(t)
	run := func(name string, scenario func(*cluster)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(newCluster(t, image))
		})
	}
	run("procedures", func(c *cluster) { procedures(c, func() {}) })
	run("procedures with disks and TLS", func(c *cluster) {
		procedures(c, func() {
			c.addDataDisks()
			c.enableTLS()
		})
	})
	run("replaced machine", replacedMachine)
	run("late data disks", lateDataDisks)
	run("backups", backups)
	run("refused restores", refusedRestores)
	run("refused force", refusedForce)
	run("certificates", certificates)
	run("worker", worker)
	for _, r := range release.Earlier {
		run("deployed by "+r.Version, func(c *cluster) { deployedBy(c, r) })
		run("restored by "+r.Version, func(c *cluster) { restoredBy(c, r) })
	}
	run("disks of 0.5.0 in use", oldDisksInUse)
	run("disks of 0.5.0 on new machines", oldDisksOnNewMachines)
}

// machineImage is the machines' image, and the directory that it was made of.
type machineImage struct {
	name, root string
}

// buildImage makes the machines' image. /usr/src/VERSION has the program and the deployment files of each release.
func buildImage(t *testing.T) machineImage {
	root := docker.DebianRoot(t, "systemd", "openssl")
	script, err := filepath.Abs("testdata/prepare-root.sh")
	require.NoError(t, err)
	onHost(t, root, "bash", "-eu", script)
	onHost(t, ".", "install", "testdata/send-mail", root+"/usr/local/bin/")
	name := docker.Import(t, root) // without the programs, which the machines get by mounting /usr

	source := filepath.Join(root, "usr", "src", release.Current.Version)
	require.NoError(t, harness.BuildProgram(t.Context(), "", "../cmd/latchkey", source+"/bin/latchkey"))
	onHost(t, checkout, "cp", "-r", "--parents", "deploy/systemd", source)

	archive := filepath.Join(t.TempDir(), "deploy.tar")
	for _, r := range release.Earlier {
		program, err := harness.BuildRelease(t.Context(), r.Commit)
		require.NoError(t, err)
		source = filepath.Join(root, "usr", "src", r.Version)
		onHost(t, ".", "install", "-D", program, source+"/bin/latchkey")
		onHost(t, checkout, "git", "archive", "--output="+archive, r.Commit, "deploy/systemd")
		onHost(t, source, "tar", "-xf", archive)
	}
	return machineImage{name: name, root: root}
}

// onHost runs a command outside of the machines, and returns its output.
func onHost(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s: %s", cmd, out)
	return string(out)
}
