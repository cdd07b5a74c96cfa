// Package clustermetrics is a Prometheus collector for the state of the recipes in a
// cluster: latchkey_queue_*, latchkey_topic_* and latchkey_lock_*. The console serves it
// at /metrics; docs/console.md lists the series.
//
// The figures describe the cluster, not the process, so one collector per cluster is
// enough. Labels are bounded: at most 500 queues, 500 topics and 500 groups per topic,
// and no series for a single lock unless [Config.LockPrefixes] asks for it.
//
//	s := sampler.New(c, sampler.Config{})
//	defer s.Close()
//	prometheus.MustRegister(clustermetrics.New(s, clustermetrics.Config{}))
package clustermetrics

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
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
)

var (
	queueJobs      = desc("queue_jobs", "Jobs in the queue, by state: ready, delayed, running or dead.", "queue", "state")
	queueOldest    = desc("queue_oldest_job_age_seconds", "Age of the oldest job that waits for a worker; 0 if there is none.", "queue")
	queueWorkers   = desc("queue_workers", "Workers of the queue.", "queue")
	queuePaused    = desc("queue_paused", "1 if the queue is paused.", "queue")
	queueEstimated = desc("queue_estimated", "1 if the number of ready jobs was extrapolated from a sample.", "queue")

	topicPartitions = desc("topic_partitions", "Partitions of the topic.", "topic")
	groupLag        = desc("topic_group_lag_messages", "Messages that the consumer group has not handled.", "topic", "group")
	groupEstimated  = desc("topic_group_estimated", "1 if the lag was extrapolated from a sample.", "topic", "group")
	groupDead       = desc("topic_group_dead_letters", "Dead letters of the consumer group.", "topic", "group")
	groupUnowned    = desc("topic_group_unowned_partitions", "Partitions that no member of the consumer group owns.", "topic", "group")

	lockHolders  = desc("lock_holders", "Holders of all locks of a kind: lock, rwlock or semaphore.", "kind")
	lockWaiters  = desc("lock_waiters", "Waiters for all locks of a kind.", "kind")
	lockBlocking = desc("lock_longest_contended_hold_seconds", "Longest current hold of a lock of a kind that has waiters.", "kind")
	namedHolders = desc("lock_named_holders", "Holders of one lock.", "name")
	namedWaiters = desc("lock_named_waiters", "Waiters for one lock.", "name")

	sampleOK = desc("sample_success", "1 if all figures of a source could be read: queues, topics or locks.", "source")
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("latchkey_"+name, help, labels, nil)
}

// Config configures a collector. The zero value is ready to use.
type Config struct {
	// LockPrefixes selects locks that get series of their own while they are held, by
	// the start of their names. At most 1,000 do.
	LockPrefixes []string
}

type collector struct {
	sampler *sampler.Sampler
	conf    Config
}

// New returns a collector of the figures of s. What cannot be read is left out of a
// scrape, and latchkey_sample_success is 0 for its source.
func New(s *sampler.Sampler, conf Config) prometheus.Collector { return collector{s, conf} }

// Describe implements [prometheus.Collector].
func (collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		queueJobs, queueOldest, queueWorkers, queuePaused, topicPartitions, groupLag, groupDead, groupUnowned,
		lockHolders, lockWaiters, lockBlocking, namedHolders, namedWaiters, sampleOK, queueEstimated, groupEstimated,
	} {
		ch <- d
	}
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()
	out := gauges(ch)
	var wg sync.WaitGroup
	wg.Go(func() { out.set(sampleOK, one(c.queues(ctx, out)), "queues") })
	wg.Go(func() { out.set(sampleOK, one(c.topics(ctx, out)), "topics") })
	wg.Go(func() { out.set(sampleOK, one(c.locks(ctx, out)), "locks") })
	wg.Wait()
}

func (c collector) queues(ctx context.Context, out gauges) (ok bool) {
	queues, err := c.sampler.Queues(ctx)
	ok = err == nil
	for _, q := range queues {
		if q.Err != nil {
			ok = false
			continue
		}
		out.set(queueJobs, float64(q.Ready), q.Name, "ready")
		out.set(queueJobs, float64(q.Delayed), q.Name, "delayed")
		out.set(queueJobs, float64(q.Running), q.Name, "running")
		out.set(queueJobs, float64(q.Dead), q.Name, "dead")
		out.set(queueOldest, age(q.Oldest), q.Name)
		out.set(queueWorkers, float64(len(q.Workers)), q.Name)
		out.set(queuePaused, one(q.Paused), q.Name)
		out.set(queueEstimated, one(q.Estimated), q.Name)
	}
	return ok
}

func (c collector) topics(ctx context.Context, out gauges) (ok bool) {
	topics, err := c.sampler.Topics(ctx)
	ok = err == nil
	for _, t := range topics {
		if t.Err != nil {
			ok = false
			continue
		}
		out.set(topicPartitions, float64(t.Partitions), t.Name)
		for _, g := range t.Groups {
			out.set(groupLag, float64(g.Lag.Messages), t.Name, g.Name)
			out.set(groupEstimated, one(g.Estimated), t.Name, g.Name)
			out.set(groupDead, float64(g.Dead), t.Name, g.Name)
			out.set(groupUnowned, float64(g.Unowned()), t.Name, g.Name)
		}
	}
	return ok
}

func (c collector) locks(ctx context.Context, out gauges) (ok bool) {
	names, err := c.sampler.Names(ctx)
	if err != nil {
		return false
	}
	named := 0
	for _, kind := range []sampler.Kind{sampler.Mutex, sampler.RWLock, sampler.Semaphore} {
		var holders, waiters, longest float64
		for _, l := range names.Locks {
			if l.Kind != kind {
				continue
			}
			holders, waiters = holders+float64(l.Holders), waiters+float64(l.Waiters)
			if l.Waiters > 0 {
				longest = max(longest, age(l.Since))
			}
			wanted := slices.ContainsFunc(c.conf.LockPrefixes, func(p string) bool { return strings.HasPrefix(l.Name, p) })
			if wanted && named < namedLocksMax {
				named++
				out.set(namedHolders, float64(l.Holders), l.Name)
				out.set(namedWaiters, float64(l.Waiters), l.Name)
			}
		}
		out.set(lockHolders, holders, string(kind))
		out.set(lockWaiters, waiters, string(kind))
		out.set(lockBlocking, longest, string(kind))
	}
	return !names.Incomplete
}

type gauges chan<- prometheus.Metric

// set sends one sample. A name that is not UTF-8 cannot be a label value, so it is quoted.
func (g gauges) set(d *prometheus.Desc, value float64, labels ...string) {
	for i, label := range labels {
		if !utf8.ValidString(label) {
			labels[i] = strconv.Quote(label)
		}
	}
	g <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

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
