package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/observe/sampler"
)

const (
	overviewRows = 6
	// surveyTimeout is how long the overview waits for queues, topics and locks. It reports the rest as not seen.
	surveyTimeout = 6 * time.Second
)

type overviewPage struct {
	clusterPage
	verdict
	report

	Queues         []busyQueue
	Groups         []busyGroup
	Contended      []busyLock
	Ready, Lag     amount
	Locks, Waiters int
}

// location is where the page of a row is.
type location struct{ Namespace, Link string }

type busyQueue struct {
	location
	sampler.Queue
}

type busyGroup struct {
	location
	Topic string
	sampler.Group
}

type busyLock struct {
	location
	sampler.Line
}

// overview shows what can be read, and names the rest.
func (v *visitor) overview(ctx context.Context, r request) (overviewPage, error) {
	o := newOverview(newClusterPage(v.sampler.Cluster(ctx)))
	if o.Outage == "" {
		surveying, cancel := context.WithTimeout(ctx, surveyTimeout)
		defer cancel()
		v.addSurvey(ctx, o, v.sampler.Survey(surveying))
	}
	return o.finish(r), nil
}

func newOverview(c clusterPage) *overviewPage {
	o := &overviewPage{clusterPage: c}
	o.addCluster(c)
	return o
}

// finish ranks what was added.
func (o *overviewPage) finish(r request) overviewPage {
	o.verdict = o.rank(r.Get("show") == "all")
	slices.SortStableFunc(o.Queues, func(a, b busyQueue) int { return cmp.Compare(b.Ready, a.Ready) })
	slices.SortStableFunc(o.Groups, func(a, b busyGroup) int { return cmp.Compare(b.Lag.Messages, a.Lag.Messages) })
	slices.SortStableFunc(o.Contended, func(a, b busyLock) int { return cmp.Compare(b.Waiters, a.Waiters) })
	o.Queues, o.Groups, o.Contended = top(o.Queues), top(o.Groups), top(o.Contended)
	return *o
}

func top[T any](rows []T) []T { return rows[:min(len(rows), overviewRows)] }

// addSurvey adds the queues, topics, batches and locks of all namespaces to o.
func (v *visitor) addSurvey(ctx context.Context, o *overviewPage, s sampler.Survey) {
	scopeOf := func(namespace string) scope {
		return scope{namespace, func(page string, pairs ...string) string { return v.linkIn(namespace, page, pairs...) }}
	}
	for _, gap := range s.Gaps {
		o.addGap(scopeOf(gap.Namespace), gap)
	}
	if s.Restricted {
		o.add(unseen, runbookNotSeen, subject{"Keys", link("keys")}, "outside your permissions were not read, nor the queues, topics, batches and locks among them")
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	for _, ns := range s.Namespaces {
		v.addNamespace(ctx, o, scopeOf(ns.Prefix), ns)
	}
	o.examined(areaRecipes)
}

func (v *visitor) addNamespace(ctx context.Context, o *overviewPage, in scope, ns sampler.Namespace) {
	deadReported := v.addBatchSets(ctx, &o.report, in, ns)
	for _, q := range ns.Queues {
		o.addQueue(in, q, v.retryErrors(ctx, ns.Prefix, q))
		if !deadReported[q.Name] {
			o.addDeadJobs(in, q)
		}
		o.Queues = append(o.Queues, busyQueue{location{ns.Prefix, in.link("queue", "name", q.Name)}, q})
		o.Ready = o.Ready.plus(amount{int64(q.Ready), q.Estimated})
	}
	for _, t := range ns.Topics {
		for _, g := range t.Groups {
			o.addGroup(in, t.Name, g, v.deadErrors(ctx, ns.Prefix, t.Name, g))
			o.Groups = append(o.Groups, busyGroup{location{ns.Prefix, in.link("group", "name", t.Name, "group", g.Name)}, t.Name, g})
			o.Lag = o.Lag.plus(amount{g.Lag.Messages, g.Estimated})
		}
		for _, g := range t.Durables {
			o.addDurable(in, t.Name, g)
		}
	}
	for _, vacancy := range ns.Names.Vacancies {
		o.addVacancy(in, vacancy)
	}
	for _, l := range ns.Names.Locks {
		o.addLock(in, l)
		if o.Locks++; l.Waiters > 0 {
			o.Waiters += l.Waiters
			o.Contended = append(o.Contended, busyLock{location{ns.Prefix, in.link("lock", "name", l.Name)}, l})
		}
	}
}
