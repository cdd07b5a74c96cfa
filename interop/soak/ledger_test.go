//go:build deployment

package soak

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// entry is a line of the ledger. All workers append to that one file, so its order is the order of the events.
type entry struct {
	at                           time.Time
	worker, verb, subject, value string
}

type ledger []entry

func readLedger(t *testing.T, dir string) ledger {
	data, err := os.ReadFile(filepath.Join(dir, ledgerFile))
	require.NoError(t, err)
	var l ledger
	for line := range strings.Lines(string(data)) {
		if !strings.HasSuffix(line, "\n") {
			break // it is being written
		}
		var e entry
		var millis int64
		_, err := fmt.Sscanln(line, &millis, &e.worker, &e.verb, &e.subject, &e.value)
		require.NoError(t, err, line)
		e.at = time.UnixMilli(millis)
		l = append(l, e)
	}
	return l
}

func checkWork(t *testing.T, d *deployment, run period) {
	var l ledger
	assert.NoError(t, await(t.Context(), func() error {
		l = readLedger(t, d.dir)
		return l.checkDelivery(run)
	}))
	for _, subject := range []string{"job", "message"} {
		handled := l.only("handled", subject)
		t.Logf("%d %ss were handled, with %d repeats", len(handled), subject, len(handled)-len(handled.values()))
	}
	for _, subject := range []string{"lock", "leadership"} {
		t.Logf("the %s was acquired %d times", subject, len(l.only("acquired", subject)))
		assert.NoError(t, l.checkExclusion(subject))
	}
	for _, w := range d.workers {
		assert.NoError(t, l.checkProgress(w.name, run))
	}
}

func (l ledger) filter(keep func(entry) bool) (kept ledger) {
	for _, e := range l {
		if keep(e) {
			kept = append(kept, e)
		}
	}
	return kept
}

func (l ledger) only(verb, subject string) ledger {
	return l.filter(func(e entry) bool { return e.verb == verb && e.subject == subject })
}

func (l ledger) by(worker string) ledger {
	return l.filter(func(e entry) bool { return e.worker == worker })
}

func (l ledger) during(p period) ledger {
	return l.filter(func(e entry) bool { return p.contains(e.at) })
}

func (l ledger) values() map[string]bool {
	values := make(map[string]bool)
	for _, e := range l {
		values[e.value] = true
	}
	return values
}

// checkDelivery looks for all that was acknowledged until the end of the run.
func (l ledger) checkDelivery(run period) error {
	var missing []string
	expect := func(what string, sent, received ledger) {
		values := received.values()
		for _, e := range sent {
			if !values[e.value] {
				missing = append(missing, what+" "+e.value)
			}
		}
	}
	for _, subject := range []string{"job", "message"} {
		expect(subject, l.only("sent", subject).during(period{to: run.to}), l.only("handled", subject))
	}

	// Subscriptions and cron entries owe nothing from before their start.
	started := period{run.from.Add(30 * time.Second), run.to}
	for _, language := range []string{"go", "python", "node"} {
		expect(language+" subscriber's message", l.only("sent", "message").during(started), l.only("saw", "message").by(language+steady))
	}
	var ticks ledger
	for tick := run.to.Truncate(time.Minute); started.contains(tick); tick = tick.Add(-time.Minute) {
		ticks = append(ticks, entry{value: tickID(tick)})
	}
	expect("cron job", ticks, l.only("handled", "job"))
	if len(missing) > 0 {
		return fmt.Errorf("%d were not handled, among them %q", len(missing), missing[:min(len(missing), 10)])
	}
	return nil
}

// checkExclusion requires that each hold ends before the next begins, and that the tokens rise.
func (l ledger) checkExclusion(subject string) error {
	var holder string
	var lastToken int64
	for _, e := range l.filter(func(e entry) bool { return e.subject == subject }) {
		if e.verb == "released" {
			holder = ""
			continue
		}
		token, err := strconv.ParseInt(e.value, 10, 64)
		switch {
		case err != nil:
			return err
		case holder != "":
			return fmt.Errorf("%s: %s acquired the %s that %s held", e.at, e.worker, subject, holder)
		case token <= lastToken:
			return fmt.Errorf("%s: %s acquired the %s with token %d after %d", e.at, e.worker, subject, token, lastToken)
		}
		holder = e.worker
		lastToken = token
	}
	return nil
}

// checkProgress requires that a worker still did each of its activities in the last ten minutes.
func (l ledger) checkProgress(worker string, run period) error {
	missing := []string{"sent job", "handled job", "sent message", "handled message", "saw message", "acquired lock", "acquired leadership"}
	if strings.HasPrefix(worker, "go") {
		missing = append(missing, "passed barrier", "passed gate", "found instances")
	}
	for _, e := range l.by(worker).during(period{run.to.Add(-10 * time.Minute), run.to}) {
		missing = slices.DeleteFunc(missing, func(activity string) bool { return activity == e.verb+" "+e.subject })
	}
	if len(missing) > 0 {
		return fmt.Errorf("%s has no recent entries for %q", worker, missing)
	}
	return nil
}
