package worker

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/cmdline"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

// A client logs the job of a blocked group once in blockedPeriod, and at most blockedLinesMax such jobs of a queue.
const (
	blockedPeriod   = 10 * time.Minute
	blockedLinesMax = 10
)

// blockedLog logs the blocked groups that a member knows. It makes no request. Only the loop uses it.
type blockedLog struct {
	subject report.Subject
	groups  func(now int64) []scheduler.BlockedGroup
	logged  *loggedJobs

	checked time.Time
}

// check logs what is due, the longest blocked group first. It looks at the groups at most twice in upkeepInterval.
func (b *blockedLog) check(now time.Time) {
	if now.Sub(b.checked) < upkeepInterval/2 {
		return
	}
	b.checked = now
	if !b.logged.hasRoom(now) {
		return
	}
	groups := b.groups(now.UnixMilli())
	slices.SortFunc(groups, func(a, b scheduler.BlockedGroup) int { return cmp.Compare(a.Since, b.Since) })
	log := loglimit.Unlimited(b.subject.Log) // its limit would name only one group
	for _, g := range groups {
		if !b.logged.add(g.Job, now) {
			continue
		}
		log.Warn("group is blocked by a failing job; repair the cause, or bury the job",
			"group", g.Group, "job", g.Job, "attempts", g.Attempts, "error", g.Error, "since", time.UnixMilli(g.Since).UTC(),
			"blocked_groups", len(groups), "bury", cmdline.Latchkey(b.subject.Client.Prefix(), "queue bury", b.subject.Name, g.Job))
	}
}

// loggedJobs has the jobs that a client has logged as blocking their groups in the last blockedPeriod. The zero value is
// empty. It is safe for concurrent use.
type loggedJobs struct {
	mu sync.Mutex // protects at
	at map[string]time.Time
}

// hasRoom forgets the jobs that were logged long ago, and reports whether another job may be logged.
func (l *loggedJobs) hasRoom(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.at, func(_ string, at time.Time) bool { return now.Sub(at) >= blockedPeriod })
	return len(l.at) < blockedLinesMax
}

// add reports whether a job is to be logged now, and if so remembers it.
func (l *loggedJobs) add(job string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, logged := l.at[job]; logged || len(l.at) >= blockedLinesMax {
		return false
	}
	if l.at == nil {
		l.at = make(map[string]time.Time)
	}
	l.at[job] = now
	return true
}
