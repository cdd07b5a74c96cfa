//go:build deployment

package soak

import (
	"context"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

type eventKind string

const (
	founding eventKind = "founding"
	deploy   eventKind = "deploy"
	restart  eventKind = "restart"
	failure  eventKind = "failure"
)

// event is something that the test has done to the deployment.
type event struct {
	kind   eventKind
	period period
}

// warning is a finding of the console, or a record of a log.
type warning struct {
	at   time.Time
	text string // begins with its source
}

// expected has the warnings that an event explains, and for how long after it they may come.
var expected = []struct {
	kind    eventKind
	after   time.Duration
	pattern *regexp.Regexp
}{
	{deploy, 10 * time.Second, regexp.MustCompile(`^(python|node)-steady: .*; retrying$`)}, // their agent restarts
	// Work or a lock that arrives just as a worker stops is given back unused, but the clients log that as a loss.
	{deploy, 0, regexp.MustCompile(`^(python|node)-deployed: .*(was lost|is no longer held).*response has ended`)},
	// A party that gives up in Enter just as the barrier starts counts as lost.
	{deploy, 5 * time.Second, regexp.MustCompile(`^go-steady: .*meet failed.*a member was lost`)},
	{founding, 10 * time.Second, peerAway},
	{restart, 10 * time.Second, peerAway},
	{restart, 10 * time.Second, regexp.MustCompile(`^overview: critical Member m\d does not respond`)},
	{failure, 2 * time.Minute, failingQueue},
	{failure, 2 * time.Minute, regexp.MustCompile(`the mail server is down|jobs succeed again`)},
}

var (
	peerAway     = regexp.MustCompile(`^m\d: .*msg="(lost a peer|cannot connect to a peer|no leader)"`)
	failingQueue = regexp.MustCompile(`^overview: warning Queue mail (is failing|has failed jobs).*the mail server is down`)
	findingItem  = regexp.MustCompile(`(?s)<li data-level=.*?</li>`)
	htmlTag      = regexp.MustCompile(`<[^>]*>`)
	number       = regexp.MustCompile(`[0-9a-f]*[0-9][0-9a-f]*`)
)

func (w warning) isExpected(events []event) bool {
	if strings.Contains(w.text, "history is compacted earlier than auto-compaction-retention asks") {
		return true // see bodySize
	}
	for _, rule := range expected {
		for _, e := range events {
			// Some logs have only whole seconds.
			window := period{e.period.from.Truncate(time.Second), e.period.to.Add(rule.after)}
			if e.kind == rule.kind && window.contains(w.at) && rule.pattern.MatchString(w.text) {
				return true
			}
		}
	}
	return false
}

// checkWarnings reports the unexpected warnings. Of those that differ only in numbers, it prints the first.
func checkWarnings(t *testing.T, warnings []warning, events []event) {
	similar := make(map[string][]warning)
	for _, w := range warnings {
		if !w.isExpected(events) {
			key := number.ReplaceAllString(w.text, "")
			similar[key] = append(similar[key], w)
		}
	}
	for _, group := range similar {
		first, last := group[0], group[len(group)-1]
		t.Errorf("%d times from %s to %s: %s", len(group), first.at.Format(time.TimeOnly), last.at.Format(time.TimeOnly), first.text)
	}
}

// watchConsole reads the overview until ctx ends.
func watchConsole(ctx context.Context, addr string) (findings []warning) {
	for pause(ctx, 2*time.Second) {
		for _, text := range readOverview(addr) {
			findings = append(findings, warning{time.Now(), "overview: " + text})
		}
	}
	return findings
}

// readOverview returns no findings only if the console says that nothing needs attention.
func readOverview(addr string) (findings []string) {
	page, err := get("http://" + addr + "/")
	if err != nil {
		return []string{err.Error()}
	}
	if strings.Contains(string(page), "Nothing needs attention.") {
		return nil
	}
	for _, item := range findingItem.FindAllString(string(page), -1) {
		text := html.UnescapeString(htmlTag.ReplaceAllString(item, ""))
		findings = append(findings, strings.Join(strings.Fields(text), " "))
	}
	if len(findings) == 0 {
		return []string{"the page has neither a verdict nor findings"}
	}
	return findings
}

func checkConsole(t *testing.T, findings []warning, events []event) {
	checkWarnings(t, findings, events)
	reported := slices.ContainsFunc(findings, func(w warning) bool { return failingQueue.MatchString(w.text) })
	assert.True(t, reported, "the console reports the failing dependency")
}

func checkLogs(t *testing.T, d *deployment) {
	var names []string
	for _, m := range d.cluster.Members {
		names = append(names, m.Name)
	}
	for _, p := range d.fleet() {
		names = append(names, p.name)
	}
	for _, name := range names {
		checkWarnings(t, parseWarnings(name, readLog(t, d.dir, name)), d.events)
	}
}

func readLog(t *testing.T, dir, name string) string {
	data, err := os.ReadFile(filepath.Join(dir, name+".log"))
	require.NoError(t, err)
	return string(data)
}

var (
	// logRecord is a line, with the Python traceback that follows it.
	logRecord = regexp.MustCompile(`.+(\nTraceback .*(\n .*)*\n.*)?`)
	logTime   = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)|\d{4}/\d\d/\d\d [\d:]{8}`)
	infoLevel = regexp.MustCompile(`(?i)\blevel\W+info\b`)
)

// parseWarnings returns all records but those at the level info. One without a time belongs to no event.
func parseWarnings(name, log string) (warnings []warning) {
	for _, record := range logRecord.FindAllString(log, -1) {
		if infoLevel.MatchString(record) {
			continue
		}
		w := warning{text: name + ": " + record}
		for _, layout := range []string{time.RFC3339, "2006/01/02 15:04:05"} {
			if at, err := time.ParseInLocation(layout, logTime.FindString(record), time.Local); err == nil {
				w.at = at.Local()
			}
		}
		warnings = append(warnings, w)
	}
	return warnings
}
