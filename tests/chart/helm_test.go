//go:build helm

package chart

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

const (
	checkout = "../../"
	chartDir = checkout + "deploy/helm"

	// Paths in the objects of the release "latchkey".
	members    = "StatefulSet/latchkey.spec."
	memberPod  = members + "template.spec."
	member     = memberPod + "containers.latchkey."
	consolePod = "Deployment/latchkey-console.spec.template.spec."

	allFeatures = `
tls: {existingSecret: certificates}
backups: {existingClaim: backups}
console: {enabled: true, allowChanges: true}
monitoring: {enabled: true}
`
)

// helm runs a command with values in YAML. It has none of the user's settings, and so knows no cluster.
// A warning fails the test.
func helm(t *testing.T, values string, args ...string) (string, error) {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), testrun.Program(t, "helm"), append(args, "--values=-")...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	cmd.Stdin = strings.NewReader(values)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w\n%s%s", err, out, &stderr)
	}
	require.Empty(t, stderr.String(), "the warnings of %s", cmd)
	return string(out), nil
}

func render(t *testing.T, release, values string) objects {
	t.Helper()
	return renderChart(t, chartDir, release, values)
}

func renderChart(t *testing.T, dir, release, values string) objects {
	t.Helper()
	text, err := helm(t, values, "template", release, dir, "--namespace=shop")
	require.NoError(t, err)
	return parse(t, text)
}

// copyChart copies a chart, with files in place of symbolic links, and returns the copy's directory.
func copyChart(t *testing.T, dir string) string {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "chart")
	run(t, "cp", "-RL", dir, copied)
	return copied
}

// changedChart returns the directory of a copy of the chart in which one file has another content.
func changedChart(t *testing.T, name, content string) string {
	t.Helper()
	dir := copyChart(t, chartDir)
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	return dir
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", cmd, out)
	return string(out)
}

// objects are Kubernetes objects by KIND/NAME.
type objects map[string]*yaml.Node

func parse(t *testing.T, text string) objects {
	t.Helper()
	all := make(objects)
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return all
		}
		require.NoError(t, err)
		object := document.Content[0]
		key := child(object, "kind").Value + "/" + child(child(object, "metadata"), "name").Value
		require.NotContains(t, all, key)
		all[key] = object
	}
}

// child returns a mapping's value, or a sequence's element with this index or name. It returns nil if there is none.
func child(node *yaml.Node, key string) *yaml.Node {
	if node == nil {
		return nil
	}
	for i, element := range node.Content {
		if node.Kind == yaml.MappingNode {
			if i%2 == 0 && element.Value == key {
				return node.Content[i+1]
			}
			continue
		}
		name := child(element, "name")
		if key == strconv.Itoa(i) || name != nil && name.Value == key {
			return element
		}
	}
	return nil
}

// at returns the YAML at a path such as "Service/latchkey.spec.ports.client". That of a missing field is null.
func (o objects) at(t *testing.T, path string) string {
	t.Helper()
	keys := strings.Split(path, ".")
	node := o[keys[0]]
	for _, key := range keys[1:] {
		node = child(node, key)
	}
	if node == nil {
		return "null"
	}
	text, err := yaml.Marshal(node)
	require.NoError(t, err)
	return string(text)
}

// fields are expected YAML by path.
type fields map[string]string

func (o objects) expect(t *testing.T, want fields) {
	t.Helper()
	for path, value := range want {
		require.YAMLEq(t, value, o.at(t, path), path)
	}
}

func decode[T any](t *testing.T, text string) T {
	t.Helper()
	var value T
	require.NoError(t, yaml.Unmarshal([]byte(text), &value))
	return value
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(checkout, path))
	require.NoError(t, err)
	return string(text)
}
