package agent

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// runningExample is an example of a README that has started. Its lock, queue and topic have the caller's name.
type runningExample struct {
	*caller
	agent *harness.Agent
}

// exampleCheck checks the effect of an example.
type exampleCheck struct {
	name     string
	hasTopic bool // before the example starts
	check    func(runningExample)
}

// exampleChecks has a check for each example of a README, in its order. It leaves out those that have their own tests.
var exampleChecks = map[string][]exampleCheck{
	"python": {
		{name: "first", check: func(e runningExample) { e.expect("mail to ada") }},
		{name: "async-first", check: func(e runningExample) { e.expect("mail to ada") }},
		{name: "async-thread", check: func(e runningExample) { e.expect("wrote row").succeed() }},
		{name: "lock", check: func(e runningExample) { e.expect("wrote row").succeed() }},
		{name: "enqueue", check: runningExample.addsAJob},
		{name: "work", check: runningExample.sendsMail},
		{name: "sigterm", check: runningExample.finishesItsJobAtSIGTERM},
		{name: "async-sigterm", check: runningExample.finishesItsJobAtSIGTERM},
		{name: "consume", check: func(e runningExample) { e.expect("billed 7") }},
		{name: "subscribe", hasTopic: true, check: runningExample.printsANewOrder},
		{name: "async-subscribe", check: runningExample.printsAnOrder},
	},
	"node": {
		{name: "first", check: func(e runningExample) { e.expect("mail to ada") }},
		{name: "lock", check: func(e runningExample) { e.expect("PUT with a token").succeed() }},
		{name: "enqueue", check: runningExample.addsAJob},
		{name: "work", check: runningExample.sendsMail},
		{name: "sigterm", check: runningExample.finishesItsJobAtSIGTERM},
		{name: "consume", check: func(e runningExample) { e.expect("billed 7") }},
		{name: "subscribe", hasTopic: true, check: runningExample.printsANewOrder},
		{name: "confirm", check: runningExample.sendsMail},
	},
}

func TestReadmeExamplesRun(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachReadme(s, func(readme *programs) {
		checks := exampleChecks[readme.language]
		sources := slices.DeleteFunc(readme.readmeExamples(), hasOwnTest)
		require.Len(readme.t, sources, len(checks), "each example needs an entry in exampleChecks")
		for i, example := range checks {
			readme.t.(*testing.T).Run(example.name, func(t *testing.T) {
				p := newPrograms(s.ctx, t, readme.language)
				p.name = p.language + "-" + example.name
				if example.hasTopic {
					require.Equal(t, http.StatusCreated, post(s.ctx, a, "publish/"+p.name+"?max-age=1h", `"old"`, ""))
				}
				example.check(runningExample{p.startExample(a.URL, sources[i]), a})
			})
		}
	})
}

func hasOwnTest(source string) bool {
	isProgram := slices.ContainsFunc(programNames, func(name string) bool { return strings.Contains(source, strconv.Quote(name)) })
	return isProgram || strings.Contains(source, `"scheduler"`) || jobExampleOf(source) != ""
}

// startExample runs an example that makes its own agent as a whole program, and any other as an excerpt.
func (p *programs) startExample(url, source string) *caller {
	for _, name := range []string{"nightly", "mail", "orders", "reports"} {
		source = strings.ReplaceAll(source, strconv.Quote(name), strconv.Quote(p.name))
	}
	file := p.writeExample(source)
	if strings.Contains(source, "Agent()") {
		return p.startScript(url, file, "")
	}
	drivers := map[string]string{"python": "python/tests/readme.py", "node": "node/tests/readme.mjs"}
	return p.startScript(url, p.inClients(drivers[p.language]), file)
}

// enqueueIfEmpty returns the status of the request.
func (e runningExample) enqueueIfEmpty() int {
	return post(e.ctx, e.agent, "enqueue/"+e.name+"?max-length=1", `{"to":"ada"}`, "")
}

func (e runningExample) addsAJob() {
	e.succeed()
	require.Equal(e.t, http.StatusTooManyRequests, e.enqueueIfEmpty())
}

func (e runningExample) sendsMail() {
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty())
	e.expect("sent to ada")
}

func (e runningExample) printsAnOrder() {
	require.True(e.t, e.lines.Scan(), "the example has printed nothing")
	require.Regexp(e.t, `^(\{'id': 7\}|\{ id: 7 \}) \S+$`, e.lines.Text())
}

// printsANewOrder keeps publishing, because the example does not report when it has subscribed.
func (e runningExample) printsANewOrder() {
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

func (e runningExample) finishesItsJobAtSIGTERM() {
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty())
	e.expect("started").terminate()
	require.Equal(e.t, http.StatusCreated, e.enqueueIfEmpty(), "the job is not completed")
}
