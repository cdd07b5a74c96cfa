//go:build deployment

package kubernetes_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/docker"
)

const checkout = "../.."

var lastRelease = release.Earlier[len(release.Earlier)-1]

// artifacts are what the nodes are made of.
type artifacts struct {
	nodeImage  string
	components string // the directory of kube and coredns
	helm       string // the program
	shared     string // every node's /shared; it has the pods' images as images/NAME:TAG.tar, and the last release's deploy
}

func build(t *testing.T) artifacts {
	a := artifacts{components: absolute(t, "../bin/kubernetes"), shared: t.TempDir()}
	require.NoError(t, os.Mkdir(filepath.Join(a.shared, "images"), 0o700))
	onHost(t, "components", "go", "build", "-ldflags=-s -w", "-o", a.components+"/", "./...")
	onHost(t, checkout, ".ci/tool", "helm")
	a.helm = absolute(t, checkout+"/bin/tools/helm")

	released := t.TempDir()
	onHost(t, checkout, "git", "archive", "--output="+filepath.Join(released, "source.tar"), lastRelease.Commit)
	onHost(t, released, "tar", "-xf", "source.tar")
	onHost(t, released, "cp", "-R", "deploy", a.shared)
	a.makeImage(t, released, lastRelease.Version)
	latchkey := a.makeImage(t, checkout, release.Current.Version)

	root := docker.DebianRoot(t, "catatonit", "containerd", "containernetworking-plugins",
		"curl", "diffutils", "hostname", "iproute2", "nftables", "openssl")
	bin := filepath.Join(root, "usr/local/bin")
	require.NoError(t, os.Link(latchkey, filepath.Join(bin, "latchkey")))
	require.NoError(t, os.Symlink("/components/coredns", filepath.Join(bin, "coredns")))
	for _, name := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet", "kubectl"} {
		require.NoError(t, os.Symlink("/components/kube", filepath.Join(bin, name)))
	}
	a.nodeImage = docker.Import(t, root)
	a.makeTools(t, filepath.Join(root, "usr/bin/catatonit"))
	return a
}

// makeImage runs `make image` in a source tree, and returns the path of the image's program.
func (a artifacts) makeImage(t *testing.T, source, version string) string {
	dir := t.TempDir()
	image := newImageName()
	onHost(t, source, "make", "image", "IMAGE="+image, "IMAGE_DIR="+dir)
	defer docker.Run(t, "image", "rm", image, image+":"+version)
	a.save(t, image+":"+version, "latchkey:"+version)
	return filepath.Join(dir, "latchkey")
}

// makeTools makes the image of the pods' sandboxes, which also has the writer.
func (a artifacts) makeTools(t *testing.T, catatonit string) {
	dir := t.TempDir()
	require.NoError(t, harness.BuildProgram(t.Context(), "", "kubernetes/testdata/writer/main.go", filepath.Join(dir, "writer")))
	require.NoError(t, os.Link(catatonit, filepath.Join(dir, "catatonit")))
	onHost(t, dir, "tar", "-cf", "root.tar", "--mode=0755", "writer", "catatonit")
	image := newImageName()
	docker.Run(t, "import", `--change=ENTRYPOINT ["/catatonit", "-P"]`, filepath.Join(dir, "root.tar"), image)
	defer docker.Run(t, "image", "rm", image)
	a.save(t, image, "tools:test")
}

// save stores an image, which each node imports under the given name. That takes the place of a registry.
func (a artifacts) save(t *testing.T, image, name string) {
	docker.Run(t, "save", "--output="+filepath.Join(a.shared, "images", name+".tar"), image)
}

func newImageName() string {
	return fmt.Sprintf("latchkeytest%08x", rand.Uint32())
}

func onHost(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOWORK=off")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", cmd, out)
	return string(out)
}

func absolute(t *testing.T, path string) string {
	t.Helper()
	abs, err := filepath.Abs(path)
	require.NoError(t, err)
	return abs
}
