package upgrade_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// exportKind says how a job behaves. A job's value is "<kind>/<number>".
type exportKind string

const (
	plainExport   exportKind = "plain"
	failingExport exportKind = "failing" // fails once, and is retried soon
	parkedExport  exportKind = "parked"  // fails once in a released worker, and is retried after parkedTime
	hangingExport exportKind = "hanging" // runs in a released worker until that stops
	gatedExport   exportKind = "gated"   // runs until the test opens the gate
)

// exportRun is one call of a handler. owner is "group NAME" or "tenant NAME".
type exportRun struct {
	job, owner   string
	firstAttempt bool
}

func (r exportRun) kind() exportKind {
	kind, _, _ := strings.Cut(r.job, "/")
	return exportKind(kind)
}

// exportLedger sees the runs of all workers, and fails the test at a start that is not allowed. A handler reports its
// start after it has begun and its end before it returns, so runs that overlap here have really overlapped.
type exportLedger struct {
	t       *testing.T
	changed wakeup.Signal

	mu         sync.Mutex // protects what follows
	groupLimit int
	sent       map[string]bool // the jobs that a producer has begun to enqueue
	unfinished map[string]bool // those of them that have not succeeded
	running    map[string]bool // by job
	counts     map[string]int
}

func newExportLedger(t *testing.T) *exportLedger {
	return &exportLedger{
		t: t, changed: wakeup.New(), groupLimit: exportLimit,
		sent: make(map[string]bool), unfinished: make(map[string]bool), running: make(map[string]bool), counts: make(map[string]int),
	}
}

func (l *exportLedger) expect(job string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent[job] = true
	l.unfinished[job] = true
}

func (l *exportLedger) limitGroups(limit int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groupLimit = limit
}

// start counts a run as "running <owner>" and "running <kind>".
func (l *exportLedger) start(r exportRun) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.changed.Notify()
	assert.True(l.t, l.sent[r.job], "%s runs although it was refused", r.job)
	assert.False(l.t, l.running[r.job], "%s runs twice at once", r.job)
	limit := exportLimit
	if strings.HasPrefix(r.owner, "group ") {
		limit = l.groupLimit
	}
	assert.Less(l.t, l.counts["running "+r.owner], limit, "%s starts beside too many jobs of %s", r.job, r.owner)
	l.running[r.job] = true
	l.counts["running "+r.owner]++
	l.counts["running "+string(r.kind())]++
}

// end counts a run as "done by <worker>" and "done for groups" or "done for tenants", or as "failed <kind>".
func (l *exportLedger) end(r exportRun, worker string, succeeded bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.changed.Notify()
	delete(l.running, r.job)
	l.counts["running "+r.owner]--
	l.counts["running "+string(r.kind())]--
	if !succeeded {
		l.counts["failed "+string(r.kind())]++
		return
	}
	delete(l.unfinished, r.job)
	class, _, _ := strings.Cut(r.owner, " ")
	l.counts["done for "+class+"s"]++
	l.counts["done by "+worker]++
}

func (l *exportLedger) count(name string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[name]
}

func (l *exportLedger) allFinished() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.unfinished) == 0
}

func (l *exportLedger) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("counts: %v\nunfinished jobs: %v", l.counts, slices.Sorted(maps.Keys(l.unfinished)))
}

// ServeHTTP receives the reports of testdata/groupprogram.
func (l *exportLedger) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	r := exportRun{job: req.FormValue("job"), owner: "group " + req.FormValue("group"), firstAttempt: req.FormValue("attempt") == "1"}
	if req.URL.Path == "/end" {
		l.end(r, "released workers", req.FormValue("succeeded") == "true")
		return
	}
	l.start(r)
	outcome := "succeed"
	switch {
	case r.kind() == hangingExport:
		outcome = "hang"
	case r.kind() == failingExport && r.firstAttempt:
		outcome = "retry soon"
	case r.kind() == parkedExport && r.firstAttempt:
		outcome = "retry late"
	}
	_, err := io.WriteString(w, outcome)
	assert.NoError(l.t, err)
}
