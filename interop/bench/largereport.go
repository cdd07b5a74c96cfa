package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	// waitMax is the longest that a write may wait.
	waitMax = time.Second
	// growthMax is how much faster than the data a step's time and memory may grow: twelve times for ten times.
	growthMax = 1.2
)

// Large is one run of the scenario large.
type Large struct {
	Kind    harness.Kind `json:"kind"`
	Members int          `json:"members"`
	Size    int64        `json:"size"`  // bytes of values
	Value   int          `json:"value"` // bytes of one
	Steps   []Step       `json:"steps"`
}

// Step is what was measured during one step of that scenario.
type Step struct {
	Name      string        `json:"name"`
	Outage    bool          `json:"outage"` // it killed the only member
	Began     time.Time     `json:"began"`
	Took      time.Duration `json:"took_ns"`
	ServerCPU time.Duration `json:"server_cpu_ns"`
	Writes    Writes        `json:"writes"`
	Lock      Lock          `json:"lock"`
	Snapshots int           `json:"snapshots"` // sent between members, failed ones included
	Peak      Peak          `json:"peak"`
	Load      string        `json:"load"`
	Error     string        `json:"error,omitempty"`
}

// Peak is the most resident memory of any member, in bytes. Each figure has its own moment.
type Peak struct {
	Resident  int64 `json:"resident"`
	Anonymous int64 `json:"anonymous"`
	File      int64 `json:"file"`
}

func (l *Large) title() string {
	return fmt.Sprintf("large on %s, %d x %d MiB", l.Kind, l.Members, l.Size/mib)
}

// lockLost also counts a lock that its holder had to give up for lack of renewals, unless no member was running.
func (s Step) lockLost() bool {
	return s.Lock.Gone || !s.Outage && s.Lock.RenewalGap >= lockTTL
}

// stepFormat has fixed widths, because rows are printed one at a time.
const stepFormat = "%-8s %8v %7v %7v %13v %7v %10v %5v %10v %9v %10v %6v %6v"

func stepHeader() string {
	return fmt.Sprintf(stepFormat, "step", "seconds", "CPU s", "writes", "longest wait", "failed", "elections", "lock",
		"snapshots", "peak MiB", "anonymous", "files", "load")
}

func (s Step) row() string {
	lock := "kept"
	switch {
	case s.lockLost():
		lock = "LOST"
	case !s.Lock.Checked:
		lock = "?"
	}
	row := fmt.Sprintf(stepFormat, s.Name, fmt.Sprintf("%.2f", s.Took.Seconds()), fmt.Sprintf("%.1f", s.ServerCPU.Seconds()),
		s.Writes.Count, durationText(s.Writes.LongestWait), s.Writes.Failed, s.Lock.Elections, lock,
		s.Snapshots, s.Peak.Resident/mib, s.Peak.Anonymous/mib, s.Peak.File/mib, s.Load)
	if s.Error != "" {
		reason, _, _ := strings.Cut(s.Error, "\n")
		row += "  FAILED: " + reason
	}
	return row
}

// violations lists the requirements that the step has missed. An outage excuses the waits and one election.
func (s Step) violations() []string {
	var found []string
	if s.Error != "" {
		found = append(found, s.Name+" failed")
	}
	if s.lockLost() {
		found = append(found, s.Name+" lost the lock")
	}
	if s.Lock.Elections > 1 || s.Lock.Elections == 1 && !s.Outage {
		found = append(found, s.Name+" had an election")
	}
	if s.Writes.LongestWait > waitMax && !s.Outage {
		found = append(found, fmt.Sprintf("%s made a write wait %s", s.Name, durationText(s.Writes.LongestWait)))
	}
	if s.Snapshots > 1 {
		found = append(found, fmt.Sprintf("%s needed %d snapshots", s.Name, s.Snapshots))
	}
	return found
}

func (l *Large) violations() []string {
	var found []string
	for _, s := range l.Steps {
		found = append(found, s.violations()...)
	}
	for _, s := range largeSteps(l.Members)[len(l.Steps):] {
		found = append(found, s.name+" was not run")
	}
	return found
}

func verdict(violations []string) string {
	if len(violations) == 0 {
		return "HELD"
	}
	return "NOT HELD: " + strings.Join(violations, "; ")
}

// writeLarge prints each run, and compares it with the next smaller one of its kind.
func (r *Report) writeLarge(w io.Writer) {
	previous := make(map[harness.Kind]*Large)
	for _, l := range r.Large {
		fmt.Fprintf(w, "\n%s in values of %d bytes, beside %d MiB/s of writes and a lock with a lease of %v\n%s\n",
			l.title(), l.Value, largeWriteRate/mib, lockTTL, stepHeader())
		for _, s := range l.Steps {
			fmt.Fprintln(w, s.row())
		}
		if l.Members == 1 {
			fmt.Fprintln(w, "one member: refill and replace are skipped; the restart is an outage, so its waits and its election do not count")
		}
		fmt.Fprintf(w, "required (no lost lock, no election, no wait over %v, at most one snapshot): %s\n", waitMax, verdict(l.violations()))
		if smaller := previous[l.Kind]; smaller != nil {
			l.writeGrowth(w, smaller)
		}
		previous[l.Kind] = l
	}
}

func (l *Large) completed(step int) bool { return step < len(l.Steps) && l.Steps[step].Error == "" }

// writeGrowth prints by what factor each step's time and memory exceed those of a smaller run.
func (l *Large) writeGrowth(w io.Writer, smaller *Large) {
	data := float64(l.Size) / float64(smaller.Size)
	limit := growthMax * data
	var found []string
	for i, step := range largeSteps(l.Members) {
		if !l.completed(i) || !smaller.completed(i) {
			found = append(found, step.name+" cannot be compared")
			continue
		}
		took := l.Steps[i].Took.Seconds() / smaller.Steps[i].Took.Seconds()
		memory := float64(l.Steps[i].Peak.Resident) / float64(smaller.Steps[i].Peak.Resident)
		fmt.Fprintf(w, "%-8s %5.1fx the time and %4.1fx the memory of %d MiB\n", step.name, took, memory, smaller.Size/mib)
		if took > limit {
			found = append(found, "time of "+step.name)
		}
		if memory > limit {
			found = append(found, "memory of "+step.name)
		}
	}
	fmt.Fprintf(w, "required (at most %.1fx for %.1fx the data): %s\n", limit, data, verdict(found))
}
