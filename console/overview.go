package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

// The thresholds for what needs attention; docs/console.md lists them.
const (
	quotaWarning   = 0.8
	memberLag      = 1000
	growthPeriod   = time.Minute
	growingBacklog = 100
	oldJob         = 5 * time.Minute
	longHold       = time.Minute // while others wait
	overviewRows   = 6
	findingsMax    = 12
)

// finding is something that needs attention.
type finding struct {
	Severity, Subject, Text, Link string
}

// The severities, which sort in this order.
const critical, warning = "critical", "warning"

// amount is a number of jobs or messages.
type amount struct {
	N         int64
	Estimated bool
}

func (a amount) plus(b amount) amount { return amount{a.N + b.N, a.Estimated || b.Estimated} }

func (a amount) of(noun string) string {
	if a.Estimated {
		return "about " + plural(a.N, noun)
	}
	return plural(a.N, noun)
}

// grows reports whether a backlog is large and grows, by more than an estimate varies.
func (a amount) grows(perMinute float64) bool {
	return a.N >= growingBacklog && perMinute >= 1 && (!a.Estimated || perMinute >= float64(a.N)/50)
}

type overviewPage struct {
	Findings []finding
	More     int // findings that are left out
	sampler.Cluster
	Members   []memberRow
	Up, Asked int
	LeaderRow memberRow

	Readable       bool // if not, the rest is unknown
	Queues         []sampler.Queue
	Groups         []groupRow
	Contended      []sampler.Line
	Ready, Lag     amount
	Locks, Waiters int
}

type memberRow struct {
	sampler.Member
	Role string
}

type groupRow struct {
	Topic string
	sampler.Group
}

// overview shows what can be read, and reports the rest as findings.
func (v *visitor) overview(ctx context.Context, _ request) (overviewPage, error) {
	var out overviewPage
	var err error
	if out.Cluster, err = v.sampler.Cluster(ctx); err != nil {
		out.add(critical, "Cluster", "", "cannot be read: %v", err)
	}
	out.addMembers()
	if out.Readable = err == nil; out.Readable {
		out.addRecipes(ctx, v.sampler)
	}
	slices.SortStableFunc(out.Findings, func(a, b finding) int { return cmp.Compare(a.Severity, b.Severity) })
	out.More = max(0, len(out.Findings)-findingsMax)
	out.Findings = out.Findings[:len(out.Findings)-out.More]
	return out, nil
}

func (o *overviewPage) add(severity, subject, link, format string, args ...any) {
	o.Findings = append(o.Findings, finding{severity, subject, fmt.Sprintf(format, args...), link})
}

func (o *overviewPage) addMembers() {
	for _, m := range o.Cluster.Members {
		row := memberRow{m, "follower"}
		subject := "Member " + cmp.Or(m.Name, fmt.Sprintf("%x", m.ID))
		notAsked := errors.Is(m.Err, sampler.ErrNotAsked) || errors.Is(m.Err, client.ErrPermissionDenied)
		switch {
		case m.Err != nil && !notAsked:
			row.Role = "down"
			o.add(critical, subject, "", "does not respond")
		case m.ID == o.Leader:
			row.Role = "leader"
			o.LeaderRow = row
		case m.Learner:
			row.Role = "learner"
		case m.Err == nil && m.Status.Leader == 0:
			row.Role = "no leader"
		}
		if m.Err == nil {
			o.Up++
		}
		if !notAsked {
			o.Asked++
		}
		if m.Lag > memberLag {
			o.add(warning, subject, "", "is %s log entries behind", count(int64(m.Lag)))
		}
		o.Members = append(o.Members, row)
	}
	for _, a := range o.Alarms {
		o.add(critical, "Alarm "+a.Type.String(), "", "is raised on member %x", a.Member)
	}
	if u := o.Usage; u.Quota > 0 && float64(u.Used) > quotaWarning*float64(u.Quota) {
		o.add(critical, "Storage", "", "is %d%% full: delete keys or raise the quota", 100*u.Used/u.Quota)
	}
}

func (o *overviewPage) addRecipes(ctx context.Context, s *sampler.Sampler) {
	var (
		queues []sampler.Queue
		topics []sampler.Topic
		names  sampler.Names
		errs   [3]error
		wg     sync.WaitGroup
	)
	wg.Go(func() { queues, errs[0] = s.Queues(ctx) })
	wg.Go(func() { topics, errs[1] = s.Topics(ctx) })
	wg.Go(func() { names, errs[2] = s.Names(ctx) })
	wg.Wait()
	for i, subject := range []string{"Queues", "Topics", "Locks"} {
		o.addError(subject, "", errs[i])
	}
	for _, q := range queues {
		o.addQueue(q)
	}
	for _, t := range topics {
		o.addError("Topic "+t.Name, link("topic", "name", t.Name), t.Err)
		for _, g := range t.Groups {
			o.addGroup(t.Name, g)
		}
	}
	o.Locks, o.Contended = len(names.Locks), contended(names.Locks)
	for _, l := range o.Contended {
		if o.Waiters += l.Waiters; l.Holders > 0 && time.Since(l.Since) > longHold {
			o.add(warning, "Lock "+l.Name, link("lock", "name", l.Name), "has been held for %s and has %s", ago(l.Since), plural(l.Waiters, "waiter"))
		}
	}
	slices.SortStableFunc(o.Queues, func(a, b sampler.Queue) int { return cmp.Compare(b.Ready, a.Ready) })
	slices.SortStableFunc(o.Groups, func(a, b groupRow) int { return cmp.Compare(b.Lag.Messages, a.Lag.Messages) })
	o.Queues, o.Groups, o.Contended = top(o.Queues), top(o.Groups), top(o.Contended)
}

func top[T any](rows []T) []T { return rows[:min(len(rows), overviewRows)] }

func (o *overviewPage) addError(subject, link string, err error) {
	if err != nil && !errors.Is(err, client.ErrPermissionDenied) {
		o.add(warning, subject, link, "cannot be read: %v", err)
	}
}

func (o *overviewPage) addQueue(q sampler.Queue) {
	subject, page := "Queue "+q.Name, link("queue", "name", q.Name)
	if o.addError(subject, page, q.Err); q.Err != nil {
		return
	}
	ready := amount{int64(q.Ready), q.Estimated}
	o.Queues, o.Ready = append(o.Queues, q), o.Ready.plus(ready)
	switch growth := 60 * q.Depth.Growth(growthPeriod); {
	case q.Ready == 0:
	case q.Paused:
		o.add(warning, subject, page, "is paused with %s waiting", ready.of("job"))
	case len(q.Workers) == 0:
		o.add(critical, subject, page, "has %s waiting and no worker", ready.of("job"))
	case ready.grows(growth):
		o.add(warning, subject, page, "has a backlog of %s that grows by %.0f a minute", ready.of("job"), growth)
	case !q.Oldest.IsZero() && time.Since(q.Oldest) > oldJob:
		o.add(warning, subject, page, "has a job that was enqueued %s", when(q.Oldest))
	}
	if q.Dead > 0 {
		o.add(warning, subject, link("queue", "name", q.Name, "state", "dead"), "has %s", plural(q.Dead, "dead letter"))
	}
}

func (o *overviewPage) addGroup(topic string, g sampler.Group) {
	subject, page := "Group "+g.Name+" of "+topic, link("group", "name", topic, "group", g.Name)
	lag := amount{g.Lag.Messages, g.Estimated}
	o.Groups, o.Lag = append(o.Groups, groupRow{topic, g}), o.Lag.plus(lag)
	switch growth := 60 * g.History.Growth(growthPeriod); {
	case g.Lag.Messages == 0:
	case g.Unowned() == len(g.Lag.Partitions):
		o.add(critical, subject, page, "is %s behind and has no member", lag.of("message"))
	case lag.grows(growth):
		o.add(warning, subject, page, "is %s behind and falls back by %.0f a minute", lag.of("message"), growth)
	}
	if g.Dead > 0 {
		o.add(warning, subject, page, "has %s", plural(g.Dead, "dead letter"))
	}
}
