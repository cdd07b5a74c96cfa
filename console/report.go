package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// findingsMax is how many findings of one level the overview shows before it is asked for all.
const findingsMax = 12

// level is how a finding is ranked. The levels sort in this order.
type level int

const (
	critical level = iota
	warning
	unseen // something could not be read, so nothing is known about it
	note   // needs no attention: it is over, or the server does not report it
)

func (l level) String() string { return [...]string{"critical", "warning", "not seen", "note"}[l] }

// Class returns the style of the level's badge.
func (l level) Class() string { return [...]string{"bad", "warn", "warn", ""}[l] }

// subject is what a finding is about, and the page that shows the cause.
type subject struct{ Name, Link string }

// finding is one line of the report.
type finding struct {
	subject
	Level  level
	Entry  runbookEntry
	Text   string
	Detail string // an error
}

// area is something that has to be read before the report can call the cluster healthy.
type area string

const (
	areaMembers area = "members"
	areaAlarms  area = "alarms"
	areaStorage area = "storage"
	areaRecipes area = "queues, topics and locks"
)

var areas = []area{areaMembers, areaAlarms, areaStorage, areaRecipes}

// report collects findings. Every area counts as unseen until its reader has called
// examined, so a reader that is skipped or returns early cannot make the cluster look healthy.
type report struct {
	findings []finding
	done     []area
}

func (r *report) add(l level, e runbookEntry, s subject, format string, args ...any) {
	r.explain(l, e, s, "", format, args...)
}

// explain is add with the text of an error.
func (r *report) explain(l level, e runbookEntry, s subject, detail, format string, args ...any) {
	r.findings = append(r.findings, finding{s, l, e, fmt.Sprintf(format, args...), detail})
}

// examined records that everything in an area, including what could not be read, is in the findings.
func (r *report) examined(s area) { r.done = append(r.done, s) }

// verdict is a finished report.
type verdict struct {
	Healthy   bool      // everything was read, and nothing needs attention
	Attention bool      // something is critical or a warning
	Findings  []finding // by level
	More      int       // findings that are left out
}

// rank sorts the findings. Unless all is set, it keeps findingsMax of each level.
func (r *report) rank(all bool) verdict {
	findings := slices.Clone(r.findings)
	var missing []string
	for _, s := range areas {
		if !slices.Contains(r.done, s) {
			missing = append(missing, string(s))
		}
	}
	if len(missing) > 0 {
		findings = append(findings, finding{subject: clusterSubject, Level: unseen, Entry: runbookNotSeen, Text: "was not read for " + strings.Join(missing, ", ")})
	}
	slices.SortStableFunc(findings, func(a, b finding) int { return cmp.Compare(a.Level, b.Level) })
	var out verdict
	counts := make(map[level]int)
	for _, f := range findings {
		if counts[f.Level]++; all || counts[f.Level] <= findingsMax {
			out.Findings = append(out.Findings, f)
		}
	}
	out.More = len(findings) - len(out.Findings)
	out.Attention = counts[critical]+counts[warning] > 0
	out.Healthy = !out.Attention && counts[unseen] == 0
	return out
}
