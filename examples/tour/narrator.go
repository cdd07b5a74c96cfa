package main

import (
	"errors"
	"fmt"
	"io"
	"time"
)

// narrator prints what happens, a line at a time, with the time since the start. One goroutine uses it.
type narrator struct {
	start time.Time
	out   io.Writer
}

func newNarrator(out io.Writer) *narrator { return &narrator{start: time.Now(), out: out} }

// chapter begins a part of the story.
func (n *narrator) chapter(title string) { fmt.Fprintf(n.out, "\n%s\n", title) }

// say prints a line.
func (n *narrator) say(format string, args ...any) {
	fmt.Fprintf(n.out, "%6.2f s  %s\n", time.Since(n.start).Seconds(), fmt.Sprintf(format, args...))
}

// report prints a line for each check, and returns an error that names those that have failed.
func (n *narrator) report(checks []check) error {
	var errs []error
	for _, c := range checks {
		result, detail := "ok", c.detail
		if len(c.faults) > 0 {
			result = "FAILED"
			detail = fmt.Sprintf("%s (fault 1 of %d)", c.faults[0], len(c.faults))
			errs = append(errs, fmt.Errorf("the %s check %q failed", c.subject, c.name))
		}
		fmt.Fprintf(n.out, "%8s  %-8s  %s: %s\n", result, c.subject, c.name, detail)
	}
	return errors.Join(errs...)
}
