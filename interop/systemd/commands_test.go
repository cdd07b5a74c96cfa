//go:build deployment

package systemd_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

// jobUnderSu is a command whose work runs in a session of its own. Every process of the job inherits a lock on a file,
// which the next holder must get.
const jobUnderSu = `su -c 'flock /disks/job sh -c "touch /disks/started; sleep 600"; true' root`

// TestCommands stops a holder in the ways of a service manager and of a container engine.
func TestCommands(t *testing.T) {
	docker.Require(t)
	image := buildProgramImage(t)
	network := docker.Network(t)
	m := newMachine(t, image, network, "a")
	m.connect()
	clientURL := "http://" + m.address + ":2379"
	m.run("systemd-run --unit=member latchkey server --data-dir=/var/member --listen-client-urls=" + clientURL)
	m.profile = "export LATCHKEY_ENDPOINTS=" + clientURL + "\n"
	m.wait("latchkey health")
	holder := "latchkey lock job --ttl=2s --grace=1s --endpoints=" + clientURL + " -- " + jobUnderSu

	for _, killMode := range []string{"control-group", "mixed", "process"} {
		for _, stop := range []string{"systemctl stop --no-block", "systemctl kill --kill-who=main --signal=KILL"} {
			t.Logf("KillMode=%s: %s", killMode, stop)
			m.run("systemd-run --unit=holder --collect --property=KillMode=" + killMode + " " + holder)
			m.handOver(func() { m.run(stop + " holder") })
			m.wait(`test "$(systemctl show --value --property=LoadState holder)" = not-found`)
		}
	}

	t.Log("the first process of a container")
	first := docker.Start(t, docker.Config{
		Image:    image.name,
		Network:  network,
		Hostname: "holder",
		Flags:    []string{"--volumes-from=" + string(m.container)},
		Command:  []string{"sh", "-c", "exec " + holder},
	})
	m.wait("test -e /disks/started")
	orphan := first.Run(t, "sleep 0.1 >&- 2>&- & echo $!")
	docker.Wait(t, waitTimeout, "the orphan is reaped", func() error {
		_, err := first.Try("test ! -e /proc/" + orphan)
		return err
	})
	m.handOver(func() { docker.Run(t, "stop", "--time=60", string(first)) })
	require.Equal(t, "143", docker.Run(t, "inspect", "--format={{.State.ExitCode}}", string(first)))
}

// handOver stops the holder once its job runs, and requires that the next holder finds no process of that job.
func (m *machine) handOver(stop func()) {
	m.t.Helper()
	m.wait("rm /disks/started")
	m.run("if flock --nonblock /disks/job true; then exit 1; fi")
	stop()
	m.run("latchkey lock job --wait=1m -- flock --nonblock /disks/job true")
}

// buildProgramImage makes an image with systemd and a working su, whose machines have this tree's program.
func buildProgramImage(t *testing.T) machineImage {
	root := docker.DebianRoot(t, "systemd", "libpam-modules")
	testdata, err := filepath.Abs("testdata")
	require.NoError(t, err)
	onHost(t, root, "bash", "-eu", testdata+"/prepare-root.sh")
	pam := []string{"auth sufficient pam_rootok.so", "account required pam_permit.so", "session required pam_permit.so"}
	require.NoError(t, os.WriteFile(root+"/etc/pam.d/su", []byte(strings.Join(pam, "\n")+"\n"), 0o644))
	name := docker.Import(t, root) // without the program, which the machines get by mounting /usr
	onHost(t, checkout, "env", "CGO_ENABLED=0", "go", "build", "-pgo=off", "-o", root+"/usr/bin/latchkey", "./cmd/latchkey")
	return machineImage{name: name, root: root}
}
