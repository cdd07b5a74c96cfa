package porting

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

const (
	repository = "../.."
	// adapter is Go kit's service discovery on etcd. Its module requires etcd's client 3.5.0.
	adapter = "github.com/go-kit/kit/sd/etcdv3@v0.13.0"
	// upgrade begins the command of the remedy.
	upgrade = "go get go.etcd.io/"
	// commandTimeout allows for downloading and compiling everything on a busy machine.
	commandTimeout = 10 * time.Minute
)

var quotedError = regexp.MustCompile(`missing method \w+`)

// TestRemedyForOlderEtcdClients keeps the README equal to the guide, whose commands TestLinkOlderEtcdClients runs.
func TestRemedyForOlderEtcdClients(t *testing.T) {
	guide := readGuide(t)
	readme := manual.Read(t, repository+"/README.md").Find(t, "Use it from Go")
	require.Equal(t, errorIn(t, guide), errorIn(t, readme))
	remedy := commandsWith(t, guide, upgrade)
	require.Equal(t, remedy, commandsWith(t, readme, upgrade))

	requirements, err := os.ReadFile(repository + "/go.mod")
	require.NoError(t, err)
	_, version, _ := strings.Cut(remedy, "@")
	require.Contains(t, string(requirements), "go.etcd.io/etcd/api/v3 "+version, "the remedy must name the version in go.mod")
}

// TestLinkOlderEtcdClients adds the library to a program that has a published etcd adapter, with the commands of the
// manual. The program fails to compile as the guide says, and after the guide's remedy it runs.
func TestLinkOlderEtcdClients(t *testing.T) {
	testrun.SkipBelow(t, testrun.Full, "it asks the module proxy, and compiles its own versions of the dependencies")
	for _, version := range []string{"v3.5.0", "v3.5.21", "v3.6.8"} {
		t.Run(version, func(t *testing.T) { linkEtcdClient(t, version) })
	}
}

func linkEtcdClient(t *testing.T, version string) {
	guide := readGuide(t)
	install := manual.Read(t, repository+"/README.md").Find(t, "Install")

	m := newModule(t)
	m.add("adapter.go")
	m.run("go get " + adapter + " go.etcd.io/etcd/client/v3@" + version)
	m.run(commandsWith(t, install, "go mod edit -replace"))
	m.add("main.go")
	m.run("go get .") // adds what go.sum lacks, which would hide the error
	require.Equal(t, version+"\n", m.run("go list -m -f '{{.Version}}' go.etcd.io/etcd/client/v3"))
	output, err := m.try("go build")
	require.Error(t, err, "the program compiles without the remedy")
	require.Contains(t, output, errorIn(t, guide))

	m.run(commandsWith(t, guide, upgrade))
	m.run("go build")
	member := interoptest.Start(t, string(harness.Latchkey), 1)
	program := exec.CommandContext(interoptest.Context(t), filepath.Join(m.dir, "program"), member.Endpoints()[0])
	program.Stderr = t.Output()
	printed, err := program.Output()
	require.NoError(t, err)
	require.Equal(t, "the library reads first\nthe adapter reads [second]\n", string(printed))
}

func readGuide(t *testing.T) *manual.Section {
	t.Helper()
	return manual.Read(t, repository+"/docs/porting.md").Find(t, "Link etcd's client beside Latchkey")
}

// errorIn returns the compiler's error that the section quotes.
func errorIn(t *testing.T, section *manual.Section) string {
	t.Helper()
	quoted := quotedError.FindString(section.Text)
	require.NotEmpty(t, quoted, "%q does not quote the error", section.Heading)
	return quoted
}

// commandsWith returns the section's first block of commands that contains the text.
func commandsWith(t *testing.T, section *manual.Section, text string) string {
	t.Helper()
	for _, block := range section.Blocks("sh") {
		if strings.Contains(block, text) {
			return block
		}
	}
	require.FailNow(t, "a command is missing", "%q has no %q", section.Heading, text)
	return ""
}

// module is a user's module, with this repository beside it as ../latchkey.
type module struct {
	t   *testing.T
	dir string
}

func newModule(t *testing.T) module {
	clone, err := filepath.Abs(repository)
	require.NoError(t, err)
	parent := t.TempDir()
	require.NoError(t, os.Symlink(clone, filepath.Join(parent, "latchkey")))
	m := module{t: t, dir: filepath.Join(parent, "program")}
	require.NoError(t, os.Mkdir(m.dir, 0o700))
	m.run("go mod init example.com/program")
	return m
}

// add copies a file of testdata/program into the module.
func (m module) add(name string) {
	source, err := os.ReadFile(filepath.Join("testdata", "program", name))
	require.NoError(m.t, err)
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, name), source, 0o600))
}

func (m module) run(script string) string {
	m.t.Helper()
	output, err := m.try(script)
	require.NoError(m.t, err, "%s\n%s", script, output)
	return output
}

func (m module) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	cmd.Dir = m.dir
	// The library comes from the clone alone, and the flags are those of harness.Build, whose cache this shares.
	cmd.Env = append(os.Environ(), "GOPRIVATE=github.com/latchkey-go", "GIT_ALLOW_PROTOCOL=file", "GOWORK=off",
		"GOFLAGS=-trimpath", "CGO_ENABLED=0")
	output, err := cmd.CombinedOutput()
	return string(output), err
}
