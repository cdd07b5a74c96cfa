package inventory

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	// patience limits each wait.
	patience = time.Minute
	// reload is the time between two looks at the console, which scans only when it is asked.
	reload = 250 * time.Millisecond
)

// operator looks at the cluster.
type operator struct {
	t       *testing.T
	ui      http.Handler
	command Command
}

// find returns the distinct texts that the group of an expression matches.
func find(expression, text string) (found []string) {
	for _, m := range regexp.MustCompile(expression).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func (o operator) page(path string) string {
	r := httptest.NewRequestWithContext(o.t.Context(), http.MethodGet, "http://localhost/"+path, nil)
	r.RemoteAddr = "127.0.0.1:1"
	w := httptest.NewRecorder()
	o.ui.ServeHTTP(w, r)
	return w.Body.String()
}

// checkConsole waits for a scan that has the root's newest lock, and then checks the pages and the metrics.
func (o operator) checkConsole(root, inner names) {
	newest := root[locks][len(root[locks])-1]
	require.Eventually(o.t, func() bool { return strings.Contains(o.page("locks"), newest) }, patience, reload)
	o.checkPages("", root.with(inner))
	o.checkPages("ns=shop~/", inner)

	metrics := o.page("metrics")
	var own, namespaced strings.Builder
	for line := range strings.Lines(metrics) {
		if strings.Contains(line, `namespace="`+namespace+`"`) {
			namespaced.WriteString(line)
		} else {
			own.WriteString(line)
		}
	}
	assert.Empty(o.t, find(`namespace="(.+?)"`, own.String()), "other namespaces")
	assert.ElementsMatch(o.t, root.with(inner).of(locks, rwlocks, semaphores), find(`[{,]name="(.*?)"`, metrics), "label name")
	o.checkMetrics(own.String(), root)
	o.checkMetrics(namespaced.String(), inner)
}

func (o operator) checkPages(dir string, made names) {
	for page, want := range map[string][]string{
		"lock":     made.of(locks, rwlocks, semaphores),
		"election": made[elections],
		"barrier":  made[barriers],
		"service":  made.of(services, memberships),
		"queue":    made[queues],
		"topic":    made[topics],
	} {
		path := dir + page + "s"
		assert.ElementsMatch(o.t, want, find(`<td><a href="\./`+page+`\?[^"]*">(.*?)</a>`, o.page(path)), "page %s", path)
	}
	for page, name := range map[string]string{"lock": "ported/lock/", "election": "ported/leader/"} {
		link := page + "?name=" + name
		assert.Contains(o.t, o.page(dir+page+"s"), `href="./`+link+`"`)
		assert.Contains(o.t, o.page(dir+link), "</a> "+name, "the title of page %s", link)
	}
	overview := o.page(dir)
	healthy := strings.Contains(overview, "Nothing needs attention") // on etcd, with a note about backups
	assert.True(o.t, healthy, "findings: %s", find(`(?s)<li data-level=(.*?)</li>`, overview))
}

func (o operator) checkMetrics(text string, made names) {
	for label, want := range map[string][]string{
		"queue":        made[queues],
		"topic":        made[topics],
		"set":          made[batchSets],
		"group":        {group},
		"subscription": {"archive"},
	} {
		assert.ElementsMatch(o.t, want, find(`[{,]`+label+`="(.*?)"`, text), "label %s", label)
	}
	assert.Equal(o.t, []string{fmt.Sprint(len(made[locks]))}, find(`latchkey_lock_holders\{kind="lock".* (\d+)`, text))
	assert.Empty(o.t, find(`(?m)^(latchkey_(?:election_leaderless|service_down).*)`, text))
}

func (o operator) checkCommands(ns string, made names) {
	run := func(line string, last ...string) (stdout, stderr string) {
		return o.command(slices.Concat(strings.Fields(line), []string{"--namespace=" + ns, "--timeout=" + patience.String()}, last)...)
	}
	for line, want := range map[string][]string{
		"locks list":   made.of(locks, elections),
		"queue list":   made[queues],
		"topic list":   made[topics],
		"service list": made[services],
	} {
		out, _ := run(line)
		assert.ElementsMatch(o.t, want, find(`(?m)^([^\s,]+)`, out), "%s in %q", line, ns)
	}
	for line, want := range map[string][]string{
		"locks show":        made.of(locks, rwlocks, semaphores, elections),
		"lock":              made.of(locks, elections),
		"elect list":        made.of(locks, elections),
		"rwlock list":       made[rwlocks],
		"semaphore list":    made[semaphores],
		"queue stats":       made[queues],
		"topic sub":         made[topics],
		"topic work orders": {group},
	} {
		out, _ := run("__complete "+line, "")
		assert.ElementsMatch(o.t, want, find(`(?m)^([^:\s]\S*)$`, out), "completion of %s in %q", line, ns)
	}
	_, note := run("locks list jobs/")
	assert.Contains(o.t, note, "semaphores are not listed")
	_, note = run("locks list steps/")
	assert.Empty(o.t, note, "a barrier is no semaphore")
}
