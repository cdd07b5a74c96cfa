package lint

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A program pays for a telemetry library only if it imports the adapter.
func TestTelemetryIsLinkedOnlyOnRequest(t *testing.T) {
	const otel, prom = "go.opentelemetry.io/", "github.com/prometheus/"
	links := func(packages ...string) string {
		args := []string{"list", "-deps"}
		for _, p := range packages {
			args = append(args, Module+"/"+p)
		}
		out, err := exec.CommandContext(t.Context(), "go", args...).Output()
		require.NoError(t, err)
		var found []string
		for _, library := range []string{otel, prom} {
			if strings.Contains(string(out), library) {
				found = append(found, library)
			}
		}
		return strings.Join(found, " ")
	}
	require.Empty(t, links("recipes/lock", "recipes/election", "recipes/queue", "recipes/pubsub"))
	require.Equal(t, prom, links("observe/metrics", "server"))
	require.Equal(t, otel, links("observe/tracing"))
}

// The image has no database of time zones, and the console needs those of cron entries.
func TestCommandHasTimeZones(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", Module+"/cmd/latchkey").Output()
	require.NoError(t, err)
	require.Contains(t, strings.Fields(string(out)), "time/tzdata")
}
