// Package sampler collects cluster-wide figures: the members, the depth of queues, the
// lag of consumer groups, the open batches, and the locks, elections, barriers and services in use. The
// console and the Prometheus collector in observe/clustermetrics read them from here.
//
// All callers of one [Sampler] share its reads. A figure is read at most once per
// interval, and less often if reading it is slow, so the load on the cluster does not
// grow with the number of callers. Results are shared too and must not be modified.
//
// A namespace is found by the settings of its queues and topics as Latchkey writes them, so settings that were
// reformatted by hand are missed. A user who may read only some keys sees the namespaces among those. [Sampler.Survey]
// covers all namespaces and says what it could not read; [Sampler.In] selects one.
//
// The sampler uses only the public client and recipes, so it works on etcd and in a namespace.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/observability.md#measure-the-cluster.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Reads
//
// A namespace can be any prefix, and a lock can have any name, so there is no prefix to list. The sampler scans the
// names of the keys once, skipping jobs and messages, and then asks which have changed. By default it asks every second
// while it has callers, otherwise every 10 seconds, and less often if that is slow. It reads the values of the recipes'
// own records only, such as a lock's owner. etcd before 3.7 loads the other values without sending them, and any etcd
// counts keys in time proportional to their number.
//
// Up to 64 queues and 16 topics are read at once, and their reads share read-only transactions. Each is read anew
// every time, whether or not it has changed.
//
// A call also reads:
//
//   - the oldest job of a queue, for its age, and up to 8 jobs whose worker has died, for their crashes;
//   - a few jobs of a queue that has had no success for five minutes, to find a stall;
//   - in [Sampler.DeadFollowUps], up to 8 dead letters;
//   - in [Sampler.Sizes], a sample of all values.
//
// With or without a caller, the sampler reads:
//
//   - the counts of each set's open batches, without their data (at most 1,000 batches of a set);
//   - the oldest message of a consumer group that has had no success for five minutes;
//   - the lease of each election's leader, with the names of its keys, about once per TTL, to find a crash (at most 200
//     leases);
//   - the next candidate of an election with a stored error, through a watch, so that a short term also ends the report
//     (at most 200 elections).
//
// A member outside the client's endpoints is asked at the client URLs that it advertises. A URL that a client would not
// fall back to, such as localhost on another machine or http beside https endpoints, is not used.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package sampler

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/internal/memo"
)

const (
	defaultInterval = 2 * time.Second
	// idleIntervals is how many intervals lie between two samples that no caller asked for.
	idleIntervals = 5
	// readTimeout limits the reads for one queue or topic.
	readTimeout = 20 * time.Second
	// namesMax limits the groups of a topic that are sampled.
	namesMax = 500
	// surveyMax limits the queues, and the topics, of all namespaces together.
	surveyMax = 10_000
	// resultsMax limits the results of one kind that a namespace keeps. It has room for names that come and go.
	resultsMax = 2 * ListMax
	// namespacesMax limits the samplers of namespaces that are kept.
	namespacesMax = 3 * surveyMax
	// parallel is how many things are read at once if each sends its own requests.
	parallel = 4
	// queuesAtOnce and topicsAtOnce are how many of them are read at once. They share their requests, except that a
	// stalled consumer group sends one for each partition.
	queuesAtOnce = 64
	topicsAtOnce = 16
)

// Config configures a [Sampler]. The zero value is ready to use.
type Config struct {
	// Interval is the minimum time between two reads of a figure. Default 2 s. Queues, topics
	// and batches are also read every five intervals without a caller, for their history.
	Interval time.Duration
	// User is the name that the client is logged in with. Set it for a user who may not
	// read all keys: the sampler then keeps to that user's permissions.
	User string
}

// Sampler reads the figures of one cluster, or of a namespace in it. It is safe for
// concurrent use.
type Sampler struct {
	client *client.Client
	conf   Config
	ctx    context.Context // ends with Close
	root   *Sampler        // the one that New returned
	prefix string          // the namespace, relative to the root's

	lists   memo.Map[[]string]
	queues  memo.Map[Queue]
	counts  memo.Map[Queue] // without Oldest
	topics  memo.Map[Topic]
	size    memo.Value[Size]
	history history

	batchSets     memo.Map[BatchSet]
	deadFollowUps memo.Map[[]DeadFollowUp]

	// The remaining fields are used only in the root.
	tasks      *tasks
	index      *index
	reads      *sharedread.Group
	namespaces namespaces
	spans      memo.Value[[]readable.Span]
	cluster    memo.Value[Cluster]
	members    memberReader
}

// New starts a sampler. The caller must close it before closing c.
func New(c *client.Client, conf Config) *Sampler {
	conf.Interval = cmp.Or(max(conf.Interval, 0), defaultInterval)
	s := newSampler(c, conf)
	s.root, s.tasks = s, newTasks()
	s.reads = sharedread.NewGroup(c)
	s.index = newIndex(c, s.tasks, conf.Interval, s.readable)
	s.ctx = s.tasks.ctx
	s.tasks.start(func() { s.index.run(s.ctx) })
	s.tasks.start(s.record)
	return s
}

// newSampler sets what the root and the samplers of namespaces have in common.
func newSampler(c *client.Client, conf Config) *Sampler {
	s := &Sampler{client: c, conf: conf}
	s.size.Items = Size.cost
	s.queues.Max = resultsMax
	s.counts.Max = resultsMax
	s.topics.Max = resultsMax
	s.batchSets.Max = resultsMax
	return s
}

// Close stops the sampler and waits for its goroutines. It has no effect on a result of
// [Sampler.In] for another namespace.
func (s *Sampler) Close() {
	if s == s.root {
		s.tasks.stop()
	}
}

// Refresh discards the shared results, so that the next calls see a change that the
// caller has just made.
func (s *Sampler) Refresh() {
	s.root.cluster.Forget()
	s.root.spans.Forget()
	s.root.index.forget()
	for _, in := range append(s.root.namespaces.below(s.prefix), s) {
		in.lists.Forget()
		in.queues.Forget()
		in.topics.Forget()
		in.batchSets.Forget()
		in.deadFollowUps.Forget()
	}
}

// record keeps the history going while there is no caller. Errors leave a gap in it.
func (s *Sampler) record() {
	for {
		s.recordOnce()
		if !backoff.Sleep(s.ctx, idleIntervals*s.conf.Interval) {
			return
		}
		s.namespaces.prune()
		for _, in := range append(s.namespaces.below(""), s) {
			in.history.prune()
			in.queues.Prune()
			in.counts.Prune()
			in.topics.Prune()
			in.batchSets.Prune()
			in.deadFollowUps.Prune()
		}
	}
}

// recordOnce adds to the history of all queues, topics and batch sets, and reads no job to do so.
func (s *Sampler) recordOnce() {
	s.recordUsage()
	counts := allQueues
	counts.read = (*Sampler).countQueue
	s.survey(s.ctx, counts)
}

// readable returns the ranges that the user may read, relative to the root's namespace.
func (s *Sampler) readable(ctx context.Context) ([]readable.Span, error) {
	return s.root.spans.Get(ctx, s.conf.Interval, func() ([]readable.Span, error) {
		return readable.Spans(s.ctx, s.root.client, s.conf.User)
	})
}
