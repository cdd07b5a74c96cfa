// Package clustermetrics is a Prometheus collector for the state of the recipes in a
// cluster: latchkey_queue_*, latchkey_topic_*, latchkey_batch_*, latchkey_lock_*, latchkey_election_* and
// latchkey_service_*. The console serves it at /metrics; [docs/observability.md] lists the series.
//
// The figures describe the cluster, not the process, so one collector per cluster is
// enough. The series of a namespace below the sampler's have the label "namespace".
// Labels are bounded by the limits of [sampler.Sampler.Survey], and there is no series
// for a single lock unless [Config.LockPrefixes] asks for it.
//
//	s := sampler.New(c, sampler.Config{})
//	defer s.Close()
//	prometheus.MustRegister(clustermetrics.New(s, clustermetrics.Config{}))
//
// Some series have further rules:
//
//   - A queue's counters of failed attempts and expired jobs count since the queue was created.
//   - The series that end in _info name the group or key that has been blocked longest, with the start of its error.
//     A queue or consumer group has at most one. Whoever can read the metrics sees that text.
//   - The series of a batch set exist while the set has an open or kept batch. Its jobs are counted as of the last
//     sweep. No label has a batch's ID.
//   - A lock counts for the innermost namespace, and its label "name" includes the namespace's prefix.
//   - An election or service has a series, with the label "name", only while it is a [sampler.Vacancy].
//   - latchkey_sample_success is also 0 during the sampler's first scan.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// [docs/observability.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/observability.md
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package clustermetrics

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-go/latchkey/observe/sampler"
)

const (
	// collectTimeout is below Prometheus's default scrape timeout.
	collectTimeout = 8 * time.Second
	// namedLocksMax limits the locks that have series of their own.
	namedLocksMax = 1000
	// vacanciesMax limits the elections and services of a namespace that have series.
	vacanciesMax = 1000
	// textRunesMax limits a label that has a program's key, group or error.
	textRunesMax = 200
)

var (
	queueJobs      = desc("queue_jobs", "Jobs in the queue, by state: ready, delayed, running or dead.", "queue", "state")
	queueOldest    = desc("queue_oldest_job_age_seconds", "Age of the oldest job that waits for a worker; 0 if there is none.", "queue")
	queueWorkers   = desc("queue_workers", "Workers of the queue.", "queue")
	queuePaused    = desc("queue_paused", "1 if the queue is paused.", "queue")
	queueThrottled = desc("queue_throttled", "1 if a tenant of the queue is paused or has limits.", "queue")
	queueEstimated = desc("queue_estimated", "1 if the number of ready jobs was extrapolated from a sample.", "queue")
	queueAbandoned = desc("queue_abandoned_handlers", "Handlers that still run after their attempts were given up.", "queue")
	queueStalled   = desc("queue_stalled_seconds", "How long jobs have been pending without a success; 0 below five minutes.", "queue")
	queueMissed    = desc("queue_missed_cron_entries", "Cron entries that are five minutes to a day late, or whose schedule cannot be read.", "queue")
	queueBlocked   = desc("queue_blocked_groups", "Groups whose current job keeps failing.", "queue")
	queueBlockedBy = desc("queue_blocked_group_info", "1 for the group that has been blocked longest.", "queue", "group", "id", "error")
	queueFailed    = counter("queue_failed_attempts_total", "Attempts that have failed since the queue was created.", "queue")
	queueExpired   = counter("queue_expired_jobs_total", "Jobs that were dropped because they did not start within their TTL.", "queue")

	topicPartitions = desc("topic_partitions", "Partitions of the topic.", "topic")
	groupLag        = desc("topic_group_lag_messages", "Messages that the consumer group has not handled.", "topic", "group")
	groupEstimated  = desc("topic_group_estimated", "1 if the lag was extrapolated from a sample.", "topic", "group")
	groupDead       = desc("topic_group_dead_letters", "Dead letters of the consumer group.", "topic", "group")
	groupUnowned    = desc("topic_group_unowned_partitions", "Partitions that no consumer of the group owns.", "topic", "group")
	groupFailing    = desc("topic_group_failing_messages", "Messages that have failed and wait for another attempt.", "topic", "group")
	groupAbandoned  = desc("topic_group_abandoned_handlers", "Handlers that still run after their attempts were given up.", "topic", "group")
	groupBlocked    = desc("topic_group_blocked_partitions", "Partitions in which all keys wait for snoozed, failing or slow messages.", "topic", "group")
	keysBlocked     = desc("topic_group_blocked_keys", "Keys whose current message keeps failing.", "topic", "group")
	keyBlockedBy    = desc("topic_group_blocked_key_info", "1 for the key that has been blocked longest.", "topic", "group", "key", "offset", "error")
	groupStalled    = desc("topic_group_stalled_seconds", "How long messages have been pending without a success; 0 below five minutes.", "topic", "group")
	groupTrimmed    = counter("topic_group_trimmed_messages_total", "Messages that retention deleted before the group had handled them.", "topic", "group")

	durableLag     = desc("topic_subscription_lag_messages", "Messages that the durable subscription has not read.", "topic", "subscription")
	durableTrimmed = counter("topic_subscription_trimmed_messages_total", "Messages that retention deleted unread.", "topic", "subscription")

	batchOpen     = desc("batch_open", "Batches of the set that have not ended.", "set")
	batchJobs     = desc("batch_jobs", "Jobs of the open batches at their last sweep, by state: pending, succeeded or failed.", "set", "state")
	batchOldest   = desc("batch_oldest_open_age_seconds", "Age of the oldest open batch; 0 if there is none.", "set")
	batchUnswept  = desc("batch_unswept_seconds", "How long batches have been open while no Run sweeps all of them; 0 below a minute.", "set")
	batchUnsealed = desc("batch_unsealed", "Batches that are not sealed, and were not seen to gain a job for five minutes.", "set")
	batchDead     = desc("batch_dead_follow_ups", "Follow-ups that are dead letters in the set's queue.", "set", "queue")

	lockHolders  = desc("lock_holders", "Holders of all locks of a kind: lock, rwlock or semaphore.", "kind")
	lockWaiters  = desc("lock_waiters", "Waiters for all locks of a kind.", "kind")
	lockBlocking = desc("lock_longest_contended_hold_seconds", "Longest current hold of a lock of a kind that has waiters.", "kind")
	namedHolders = desc("lock_named_holders", "Holders of one lock.", "name")
	namedWaiters = desc("lock_named_waiters", "Waiters for one lock.", "name")

	leaderless  = desc("election_leaderless", "1 while the election has no leader, and an unhealthy candidate or a failure within the last hour, or while its leaders keep failing; otherwise absent.", "name")
	serviceDown = desc("service_down", "1 while no instance is up, and one is unhealthy or the last was lost within an hour, or while all keep failing; otherwise absent.", "name")

	sampleOK   = desc("sample_success", "1 if all figures of a source could be read, in all namespaces: queues, topics, batches or locks.", "source")
	restricted = desc("sample_restricted", "1 if the user may read only a part of the keys, to which the figures are limited.")
)

// family is the series with one name. Those of the sampler's own namespace do not have
// the label "namespace", which to Prometheus is the same as an empty one. A registry
// identifies a description by its name and constant labels, so the two count as one.
type family struct {
	own, namespaced *prometheus.Desc
	kind            prometheus.ValueType
}

// families has every result of desc.
var families []family

func desc(name, help string, labels ...string) family {
	f := family{
		kind:       prometheus.GaugeValue,
		own:        prometheus.NewDesc("latchkey_"+name, help, labels, nil),
		namespaced: prometheus.NewDesc("latchkey_"+name, help, append(slices.Clip(labels), "namespace"), nil),
	}
	families = append(families, f)
	return f
}

// counter is desc for a count that the store keeps, and that only rises.
func counter(name, help string, labels ...string) family {
	f := desc(name, help, labels...)
	f.kind = prometheus.CounterValue
	return f
}

// Config configures a collector. The zero value is ready to use.
type Config struct {
	// LockPrefixes selects locks that get series of their own while they are held, by
	// the start of their names, with the namespace. At most 1,000 do.
	LockPrefixes []string
}

type collector struct {
	sampler *sampler.Sampler
	conf    Config
}

// New returns a collector of the figures of s. What cannot be read, or exceeds a limit,
// is left out of a scrape, and latchkey_sample_success is 0 for its source.
func New(s *sampler.Sampler, conf Config) prometheus.Collector { return collector{s, conf} }

// Describe implements [prometheus.Collector].
func (collector) Describe(ch chan<- *prometheus.Desc) {
	for _, f := range families {
		ch <- f.own
	}
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()
	survey := c.sampler.Survey(ctx)
	missing := make(map[sampler.Source]bool)
	locksKnown := true
	for _, gap := range survey.Gaps {
		missing[gap.Source] = true
		locksKnown = locksKnown && (gap.Source != sampler.SourceLocks || errors.Is(gap.Err, sampler.ErrLimit))
	}
	named := 0
	for _, ns := range survey.Namespaces {
		out := gauges{ch, ns.Prefix}
		out.queues(ns.Queues)
		out.topics(ns.Topics)
		out.batchSets(ns)
		out.vacancies(ns.Names.Vacancies)
		if locksKnown {
			out.locks(ns.Names.Locks)
		}
		for _, l := range ns.Names.Locks {
			name := ns.Prefix + l.Name
			if !slices.ContainsFunc(c.conf.LockPrefixes, func(p string) bool { return strings.HasPrefix(name, p) }) {
				continue
			}
			if named++; named <= namedLocksMax {
				out.set(namedHolders, float64(l.Holders), name)
				out.set(namedWaiters, float64(l.Waiters), name)
			}
		}
	}
	missing[sampler.SourceLocks] = missing[sampler.SourceLocks] || named > namedLocksMax
	out := gauges{ch: ch}
	out.set(restricted, one(survey.Restricted))
	for _, source := range []sampler.Source{sampler.SourceQueues, sampler.SourceTopics, sampler.SourceBatches, sampler.SourceLocks} {
		out.set(sampleOK, one(!missing[source] && !missing[sampler.SourceNamespaces]), string(source))
	}
}

func (out gauges) queues(queues []sampler.Queue) {
	for _, q := range queues {
		out.set(queueJobs, float64(q.Ready), q.Name, "ready")
		out.set(queueJobs, float64(q.Delayed), q.Name, "delayed")
		out.set(queueJobs, float64(q.Running), q.Name, "running")
		out.set(queueJobs, float64(q.Dead), q.Name, "dead")
		out.set(queueOldest, age(q.Oldest), q.Name)
		out.set(queueWorkers, float64(len(q.Workers)), q.Name)
		out.set(queuePaused, one(q.Paused), q.Name)
		out.set(queueThrottled, one(q.Throttled), q.Name)
		out.set(queueEstimated, one(q.Estimated), q.Name)
		out.set(queueAbandoned, float64(q.Abandoned), q.Name)
		out.set(queueStalled, age(q.StalledSince), q.Name)
		out.set(queueMissed, float64(len(q.MissedCrons)), q.Name)
		out.set(queueFailed, float64(q.Failures.Total), q.Name)
		out.set(queueExpired, float64(q.Expired), q.Name)
		out.set(queueBlocked, float64(q.BlockedGroupCount), q.Name)
		if len(q.BlockedGroups) > 0 {
			first := q.BlockedGroups[0]
			out.set(queueBlockedBy, 1, q.Name, shorten(first.Group), string(first.Job), shorten(first.Error))
		}
	}
}

func (out gauges) topics(topics []sampler.Topic) {
	for _, t := range topics {
		out.set(topicPartitions, float64(t.Partitions), t.Name)
		for _, g := range t.Groups {
			out.set(groupLag, float64(g.Lag.Messages), t.Name, g.Name)
			out.set(groupEstimated, one(g.Estimated), t.Name, g.Name)
			out.set(groupDead, float64(g.Dead), t.Name, g.Name)
			out.set(groupUnowned, float64(g.Unowned()), t.Name, g.Name)
			out.set(groupFailing, float64(g.Lag.Failing), t.Name, g.Name)
			out.set(groupAbandoned, float64(g.Abandoned()), t.Name, g.Name)
			out.set(groupBlocked, float64(g.Lag.Blocked()), t.Name, g.Name)
			out.set(groupStalled, age(g.Lag.StalledSince), t.Name, g.Name)
			out.set(groupTrimmed, float64(g.Lag.Trimmed), t.Name, g.Name)
			out.set(keysBlocked, float64(g.Lag.BlockedKeyCount), t.Name, g.Name)
			if len(g.Lag.BlockedKeys) > 0 {
				first := g.Lag.BlockedKeys[0]
				out.set(keyBlockedBy, 1, t.Name, g.Name, shorten(first.Key), first.Offset.String(), shorten(first.Error))
			}
		}
		for _, d := range t.Durables {
			out.set(durableLag, float64(d.Lag.Messages), t.Name, d.Name)
			out.set(durableTrimmed, float64(d.Lag.Trimmed), t.Name, d.Name)
		}
	}
}

func (out gauges) batchSets(ns sampler.Namespace) {
	for _, s := range ns.BatchSets {
		out.set(batchOpen, float64(s.Open), s.Name)
		out.set(batchJobs, float64(s.Pending), s.Name, "pending")
		out.set(batchJobs, float64(s.Succeeded), s.Name, "succeeded")
		out.set(batchJobs, float64(s.Failed), s.Name, "failed")
		out.set(batchOldest, age(s.Oldest.Started), s.Name)
		out.set(batchUnswept, age(s.UnsweptSince), s.Name)
		out.set(batchUnsealed, float64(len(s.Unsealed)), s.Name)
		if q, ok := ns.FollowUps(s.Name); ok {
			out.set(batchDead, float64(q.Dead), s.Name, q.Name)
		}
	}
}

func (out gauges) locks(locks []sampler.Line) {
	for _, kind := range []sampler.Kind{sampler.Mutex, sampler.RWLock, sampler.Semaphore} {
		var holders, waiters, longest float64
		for _, l := range locks {
			if l.Kind != kind {
				continue
			}
			holders, waiters = holders+float64(l.Holders), waiters+float64(l.Waiters)
			if l.Waiters > 0 {
				longest = max(longest, age(l.Since))
			}
		}
		out.set(lockHolders, holders, string(kind))
		out.set(lockWaiters, waiters, string(kind))
		out.set(lockBlocking, longest, string(kind))
	}
}

func (out gauges) vacancies(vacancies []sampler.Vacancy) {
	for _, v := range vacancies[:min(len(vacancies), vacanciesMax)] {
		if v.Kind == sampler.Election {
			out.set(leaderless, 1, v.Name)
		} else {
			out.set(serviceDown, 1, v.Name)
		}
	}
}

// gauges sends the samples of one namespace.
type gauges struct {
	ch        chan<- prometheus.Metric
	namespace string
}

// set sends one sample. A name that is not UTF-8 cannot be a label value, so it is quoted.
func (out gauges) set(f family, value float64, labels ...string) {
	d := f.own
	if out.namespace != "" {
		d, labels = f.namespaced, append(labels, out.namespace)
	}
	for i, label := range labels {
		if !utf8.ValidString(label) {
			labels[i] = strconv.Quote(label)
		}
	}
	out.ch <- prometheus.MustNewConstMetric(d, f.kind, value, labels...)
}

func shorten(text string) string { return fmt.Sprintf("%.*s", textRunesMax, text) }

func one(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func age(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return max(0, time.Since(t).Seconds())
}
