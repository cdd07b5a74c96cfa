package upgrade_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

// The last release that knows no batches stores them. Its workers and the current ones run their jobs.
func TestReleasedAndShellWorkersRunTheJobsOfABatch(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, earlierRelease(t, "0.6.0"))
	current, err := harness.Build(t.Context(), harness.ToolLatchkey)
	require.NoError(t, err)
	c := released.start(t, harness.Config{Members: 1})
	handler := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		job, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		if string(job) == `"bad"` {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
	}))
	defer handler.Close()

	for name, worker := range map[string]program{"released": released, "current": program(current)} {
		t.Run(name, func(t *testing.T) {
			runBatch := func(queue string, flags ...string) string {
				args := append([]string{"queue", "work", queue, "--max=3"}, flags...)
				return interoptest.RunBatch(interoptest.Context(t), t, c.Endpoints(), queue, func() { worker.run(t, c, args...) })
			}
			require.Contains(t, runBatch(name+"-shell", "--", "/bin/sh", "-c", "grep -q good || exit 65"), "65")
			require.Contains(t, runBatch(name+"-url", "--url="+handler.URL), "422")
		})
	}
}
