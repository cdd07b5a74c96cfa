package agent

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// jobExamples are the queues of the READMEs' examples about jobs after their enqueue. Each has a driver of that name.
var jobExamples = []string{"reports", "reindex", "digests"}

// jobExampleOf returns which of jobExamples a source is, or "".
func jobExampleOf(source string) string {
	for _, queueName := range jobExamples {
		if strings.Contains(source, "enqueue("+strconv.Quote(queueName)) {
			return queueName
		}
	}
	return ""
}

func TestReadmeJobExamplesRun(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	drivers := map[string]string{"python": "python/tests/readme_jobs.py", "node": "node/tests/readme_jobs.mjs"}
	eachReadme(s, func(p *programs) {
		sources := p.readmeExamples()
		for _, example := range jobExamples {
			i := slices.IndexFunc(sources, func(source string) bool { return jobExampleOf(source) == example })
			require.NotEqual(p.t, -1, i, "the README has no example %q", example)
			p.name = p.language + "-" + example
			source := strings.ReplaceAll(sources[i], strconv.Quote(example), strconv.Quote(p.name))
			require.NoError(p.t, os.WriteFile(p.path("example"), []byte(source), 0o600))
			p.startScript(a.URL, p.inClients(drivers[p.language]), example).succeed()
		}
	})
}

func TestNodeReadmeBeginsWithALockAndAWorker(t *testing.T) {
	source := newPrograms(t.Context(), t, "node").readmeExamples()[0]
	require.LessOrEqual(t, strings.Count(source, "\n"), 10)
	require.Contains(t, source, "agent.lock(")
	require.Contains(t, source, "agent.work(")
}
