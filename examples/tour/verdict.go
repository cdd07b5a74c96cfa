package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/fence"
)

// check is one question about the whole run, and its answer.
type check struct {
	subject string
	name    string
	detail  string
	faults  []string
}

func (c *check) faultf(format string, args ...any) {
	c.faults = append(c.faults, fmt.Sprintf(format, args...))
}

// judgeAll returns the final checks.
func judgeAll(o observed) []check {
	return append(judge(o.value, o.journal, o.held),
		checkTerms(o.plans),
		checkJobs(o.submitted, o.booked),
		checkMessages(o.placed, o.shipped),
		checkRounds(o.rounds),
		checkRecords(o.held, o.records),
	)
}

// judge asks whether the lock did its work. It believes nothing but the
// store's own contents and journal, and the clock of this process.
func judge(value int, journal []entry, held []tenure) []check {
	return []check{checkWrites(value, journal, held), checkTokens(journal), checkOverlap(held)}
}

// Every write that a worker was told is done has to be in the number: it was
// counted up once for each of them.
func checkWrites(value int, journal []entry, held []tenure) check {
	acknowledged := 0
	for _, t := range held {
		acknowledged += t.writes
	}
	c := check{
		subject: "lock",
		name:    "No write was lost",
		detail:  fmt.Sprintf("%d were acknowledged, the store counted to %d", acknowledged, value),
	}
	if acknowledged != value {
		c.faultf("%d writes were acknowledged, but the store holds %d", acknowledged, value)
	}
	if len(journal) != acknowledged {
		c.faultf("%d writes were acknowledged, but the journal has %d", acknowledged, len(journal))
	}
	if acknowledged == 0 {
		c.faultf("nobody wrote anything, so nothing was shown")
	}
	return c
}

// In the order in which the store took the writes, tokens never get smaller,
// and a token belongs to one worker.
func checkTokens(journal []entry) check {
	c := check{subject: "lock", name: "Tokens only grew"}
	var last entry
	for i, e := range journal {
		switch {
		case i > 0 && e.token < last.token:
			c.faultf("write %d by %s has token %d, after %d by %s", i+1, e.worker, e.token, last.token, last.worker)
		case i > 0 && e.token == last.token && e.worker != last.worker:
			c.faultf("%s and %s both had token %d", last.worker, e.worker, e.token)
		}
		last = e
	}
	if len(journal) > 0 {
		c.detail = fmt.Sprintf("from %d to %d", journal[0].token, last.token)
	}
	return c
}

// No tenure begins before the one before it has ended.
func checkOverlap(held []tenure) check {
	c := check{subject: "lock", name: "Nobody overlapped"}
	held = slices.SortedFunc(slices.Values(held), func(a, b tenure) int { return cmp.Compare(a.token, b.token) })
	workers := make(map[string]bool)
	for i, t := range held {
		workers[t.worker] = true
		if i == 0 {
			continue
		}
		before := held[i-1]
		if t.token == before.token {
			c.faultf("%s and %s both held the lock with token %d", before.worker, t.worker, t.token)
		}
		if t.from.Before(before.to) {
			c.faultf("%s held the lock %s before %s had let go of it", t.worker, before.to.Sub(t.from), before.worker)
		}
	}
	c.detail = fmt.Sprintf("%d holders in turn, among %d workers", len(held), len(workers))
	return c
}

// Terms are fencing tokens: no plan commits after one of a later term, and a term has one scheduler.
func checkTerms(plans []entry) check {
	c := check{subject: "election", name: "One scheduler at a time", faults: checkTokens(plans).faults}
	terms := make(map[fence.Token]bool)
	for _, p := range plans {
		terms[p.token] = true
	}
	if len(terms) < 2 {
		c.faultf("the scheduler never changed, so nothing was shown")
	}
	c.detail = fmt.Sprintf("%d plans in %d terms, none from a past term", len(plans), len(terms))
	return c
}

func checkJobs(submitted, booked []invoice) check {
	c := check{subject: "queue", name: "Every job committed once"}
	wantEachOnce(&c, submitted, booked)
	c.detail = fmt.Sprintf("%d invoices enqueued, %d booked", len(submitted), len(booked))
	return c
}

// Orders are placed with rising numbers, so those of one customer must be shipped with rising numbers.
func checkMessages(placed, shipped []order) check {
	c := check{subject: "topic", name: "Every message committed once, in its key's order"}
	wantEachOnce(&c, placed, shipped)
	last := make(map[string]int)
	for _, o := range shipped {
		if o.Number < last[o.Customer] {
			c.faultf("order %d of %s was shipped after order %d", o.Number, o.Customer, last[o.Customer])
		}
		last[o.Customer] = o.Number
	}
	c.detail = fmt.Sprintf("%d orders published, %d shipped", len(placed), len(shipped))
	return c
}

// wantEachOnce adds a fault to c unless committed has each item of sent once, and nothing else.
func wantEachOnce[T comparable](c *check, sent, committed []T) {
	if len(sent) == 0 {
		c.faultf("nothing was sent, so nothing was shown")
	}
	commits := make(map[T]int)
	for _, item := range committed {
		commits[item]++
	}
	for _, item := range sent {
		if commits[item] != 1 {
			c.faultf("%+v was committed %d times", item, commits[item])
		}
		delete(commits, item)
	}
	for item := range commits {
		c.faultf("%+v was committed, but never sent", item)
	}
}

// In each round, no worker starts before all have arrived, or leaves before all have finished.
func checkRounds(rounds [][]passage) check {
	c := check{subject: "barrier", name: "Nobody started or left early"}
	if len(rounds) == 0 {
		c.faultf("there was no round, so nothing was shown")
	}
	for i, round := range rounds {
		for _, p := range round {
			for _, other := range round {
				if p.started.Before(other.arrived) {
					c.faultf("in round %d, %s started before %s had arrived", i+1, p.worker, other.worker)
				}
				if p.left.Before(other.finished) {
					c.faultf("in round %d, %s left before %s had finished", i+1, p.worker, other.worker)
				}
			}
		}
	}
	c.detail = fmt.Sprintf("%d rounds of %d workers", len(rounds), len(names))
	return c
}

// Each member has the records that the lock's holders were told are written.
func checkRecords(held []tenure, records map[string]map[string]string) check {
	c := check{subject: "cluster", name: "Every member has every record"}
	acknowledged := 0
	for _, t := range held {
		if !t.recorded {
			continue
		}
		acknowledged++
		for member, found := range records {
			if by := found[recordKey(t.token)]; by != t.worker {
				c.faultf("%s has %q, not %q, under token %d", member, by, t.worker, t.token)
			}
		}
	}
	if acknowledged == 0 {
		c.faultf("no record was acknowledged, so nothing was shown")
	}
	c.detail = fmt.Sprintf("%d records were acknowledged, %d members have them all", acknowledged, len(records))
	return c
}
