package agent

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// pythonExample is a running example of the Python README. Its lock, queue and topic have the caller's name.
type pythonExample struct {
	*caller
	agent *harness.Agent
}

// pythonExamples has a check for each example of the Python README, in its order. The schedulers and jobExamples have their own tests.
var pythonExamples = []struct {
	name     string
	hasTopic bool // before the example starts
	check    func(pythonExample)
}{
	{name: "first", check: func(e pythonExample) { e.expect("mail to ada") }},
	{name: "async-first", check: func(e pythonExample) { e.expect("mail to ada") }},
	{name: "async-thread", check: func(e pythonExample) { e.expect("wrote row").succeed() }},
	{name: "lock", check: func(e pythonExample) { e.expect("wrote row").succeed() }},
	{name: "enqueue", check: pythonExample.addsAJob},
	{name: "work", check: pythonExample.sendsMail},
	{name: "tenants", check: pythonExample.addsAJob},
	{name: "consume", check: func(e pythonExample) { e.expect("billed 7") }},
	{name: "subscribe", hasTopic: true, check: pythonExample.printsANewOrder},
	{name: "async-subscribe", check: pythonExample.printsAnOrder},
	{name: "sigterm", check: pythonExample.finishesItsJobAtSIGTERM},
	{name: "async-sigterm", check: pythonExample.finishesItsJobAtSIGTERM},
}

func TestPythonReadmeExamplesRun(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	sources := newPrograms(s.ctx, t, "python").readmeExamples()
	sources = slices.DeleteFunc(sources, func(source string) bool { return strings.Contains(source, `"scheduler"`) || jobExampleOf(source) != "" })
	require.Len(t, sources, len(pythonExamples), "each example needs an entry in pythonExamples")
	for i, example := range pythonExamples {
		t.Run(example.name, func(t *testing.T) {
			p := newPrograms(s.ctx, t, "python")
			p.name = example.name
			if example.hasTopic {
				require.Equal(t, http.StatusCreated, post(s.ctx, a, "publish/"+p.name+"?max-age=1h", `"old"`, ""))
			}
			example.check(pythonExample{p.startExample(a.URL, sources[i]), a})
		})
	}
}

// startExample runs an example that has imports as a whole program, and any other as an excerpt.
func (p *programs) startExample(url, source string) *caller {
	name := strconv.Quote(p.name)
	source = strings.NewReplacer(`"nightly"`, name, `"mail"`, name, `"exports"`, name, `"orders"`, name).Replace(source)
	file := p.path("example.py")
	require.NoError(p.t, os.WriteFile(file, []byte(source), 0o600))
	p.env = []string{"PYTHONUNBUFFERED=1"}
	if strings.HasPrefix(source, "import ") {
		return p.startScript(url, file, "")
	}
	return p.startScript(url, p.inClients("python/tests/readme.py"), file)
}

// enqueueIfEmpty returns the status of the request.
func (e pythonExample) enqueueIfEmpty() int {
	return post(e.ctx, e.agent, "enqueue/"+e.name+"?max-length=1", `{"to":"ada"}`, "")
}

func (e pythonExample) addsAJob() {
	e.succeed()
	require.Equal(e.t, http.StatusTooManyRequests, e.enqueueIfEmpty())
}

func (e pythonExample) sendsMail() {
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty())
	e.expect("sent to ada")
}

func (e pythonExample) printsAnOrder() {
	require.True(e.t, e.lines.Scan(), "the example has printed nothing")
	require.Regexp(e.t, `^\{'id': 7\} \S+$`, e.lines.Text())
}

// printsANewOrder keeps publishing, because the example does not report when it has subscribed.
func (e pythonExample) printsANewOrder() {
	var publishing sync.WaitGroup
	defer publishing.Wait()
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	publishing.Go(func() {
		for pause(ctx, 100*time.Millisecond) {
			post(ctx, e.agent, "publish/"+e.name, `{"id":7}`, "")
		}
	})
	e.printsAnOrder()
}

func (e pythonExample) finishesItsJobAtSIGTERM() {
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty())
	e.expect("started").terminate()
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty(), "the job is not completed")
}
