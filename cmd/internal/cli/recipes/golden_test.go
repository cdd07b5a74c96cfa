package recipes

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestSharedLockOutput(t *testing.T) {
	for name, r := range map[string]cmdutil.Answer{
		"rwlock-list": rwlockAnswer(lock.Info{
			Name: "config", Revision: 9,
			Holders: []lock.Contender{{Key: "config/read/12ab.1", Lease: 0x12ab, Token: 7, Owner: "a/17", Info: "report", Mode: lock.ModeRead}},
			Waiters: []lock.Contender{{Key: "config/write/12ac.1", Lease: 0x12ac, Token: 8}},
		}),
		"semaphore-list": semaphoreAnswer(lock.SemaphoreInfo{
			Name: "builds", Revision: 9, Limit: 4, Used: 3,
			Holders: []lock.Contender{{Key: "builds/12ab.1", Lease: 0x12ab, Token: 7, Owner: "a/17", Permits: 3}},
			Waiters: []lock.Contender{{Key: "builds/12ac.1", Lease: 0x12ac, Token: 8, Owner: "b/2\n", Permits: 2}},
		}),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

func TestElectionAnswers(t *testing.T) {
	line := []election.Candidate{
		{ID: "node-1", Key: "svc/1", Lease: 1, Term: 12, Proposal: []byte("10.0.0.1:80"), Leads: true, Ours: true},
		{ID: "2", Key: "svc/2", Lease: 2, Term: 17, Proposal: []byte("\xff")},
		{ID: "node-3", Key: "svc/3", Lease: 3, Term: 19, Priority: 5, Preempts: true, Ours: true},
	}
	clitest.GoldenAnswer(t, "elect-list", func(string) cmdutil.Answer { return candidatesAnswer(line) })
	clitest.GoldenAnswer(t, "elect-observe", func(output string) cmdutil.Answer {
		return leaderAnswer(election.Leader[[]byte]{Candidate: line[0], Value: line[0].Proposal, Revision: 20}, output)
	})
	clitest.GoldenAnswer(t, "elect-observe-vacant", func(output string) cmdutil.Answer {
		return leaderAnswer(election.Leader[[]byte]{Vacant: true, Revision: 21}, output)
	})
}

func TestLocksOutput(t *testing.T) {
	since := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	request := &lock.Request{By: "operator", Reason: "upgrade"}
	a := lock.Info{
		Name: "jobs/a", Revision: 12,
		Holders: []lock.Contender{{Key: "jobs/a/12ab", Lease: 0x12ab, Token: 7, Owner: "host/17", Info: "nightly", Request: request, Since: since}},
		Waiters: []lock.Contender{{Key: "jobs/a/12ac", Lease: 0x12ac, Token: 9, Owner: "two\nlines"}},
	}
	b := lock.Info{Name: "jobs/b", Revision: 12, Holders: []lock.Contender{{Key: "jobs/b/12ad", Lease: 0x12ad, Token: 8}}}
	for name, r := range map[string]cmdutil.Answer{
		"locks-list":    locksAnswer([]lock.Info{a, b, {Name: "free"}}),
		"locks-nothing": locksAnswer(nil),
		"locks-show":    lockAnswer(a),
		"locks-break":   contenderAnswer("jobs/b", b.Holders[0], "lock %s: %s (token %d) has lost it\n"),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

func TestJobShowsItsTraceback(t *testing.T) {
	failure := &traceback.Failure{Message: "KeyError('xref')", Traceback: "  File \"app.py\", line 7\n    send(\x1b)\n"}
	job := queue.Info{
		ID: "j1", State: queue.Dead, Payload: []byte("{}"), Attempts: 1, LastError: failure.Error(),
		History: []queue.FailedAttempt{{Started: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), Worker: "web:7", Error: failure.Message}},
	}
	clitest.GoldenAnswer(t, "queue-get-traceback", func(string) cmdutil.Answer { return jobAnswer(job, "") })
}

func TestServiceOutput(t *testing.T) {
	instances := []discovery.Instance[json.RawMessage]{
		{Service: "mail", ID: "a", Addr: "10.0.0.1:8080", Zone: "east", Version: "1.2", Weight: 3, Meta: json.RawMessage(`{"shard":7}`)},
		{Service: "mail", ID: "b", Addr: "10.0.0.2:8080", Weight: 1, State: discovery.Draining, Meta: json.RawMessage("null")},
	}
	clitest.GoldenAnswer(t, "service-list", func(string) cmdutil.Answer { return instancesAnswer(instances) })
	clitest.GoldenAnswer(t, "service-list-nothing", func(string) cmdutil.Answer { return instancesAnswer(nil) })
	clitest.GoldenAnswer(t, "service-change", func(string) cmdutil.Answer { return changeAnswer("lost", instances[0], 12) })
}

func TestBatchOutput(t *testing.T) {
	const job = "0003-00-000000000000002a-8f14e45f-000000000001"
	started := time.Unix(1_700_000_000, 0).In(time.FixedZone("east", 3600))
	ended := started.Add(time.Minute)
	failed := batch.Status{ID: "f", Succeeded: 48, Failed: 2, Sealed: true, Started: started, Ended: ended}
	for name, r := range map[string]cmdutil.Answer{
		"batch-list": batchesAnswer([]batch.Status{
			{ID: "a", Started: started},
			{ID: "b", Pending: 3, Succeeded: 2, Failed: 1, Sealed: true, Started: started},
			{ID: "c", Pending: 1, Sealed: true, Canceled: true, Started: started},
			{ID: "d", Pending: 1, Abandoned: true, Started: started},
			{ID: "e", Succeeded: 50, Sealed: true, Started: started, Ended: ended},
			failed,
			{ID: "g", Failed: 1, Canceled: true, Started: started, Ended: ended},
			{ID: "two\nlines", Abandoned: true, Started: started, Ended: ended},
		}),
		"batch-status": batchStatusAnswer(failed, pendingJSON{},
			followUpJSON{State: queue.Dead, Queue: "albums.done", Job: job, LastError: "no mail server"},
			batch.Stats{Sweeper: "host:17", SweepError: "permission denied"}),
		"batch-status-open": batchStatusAnswer(batch.Status{ID: "b", Pending: 41, Sealed: true, Started: started},
			pendingJSON{MoreQueues: true, Queues: []pendingQueueJSON{
				{Queue: "resize", Pending: 40, Condition: queueHasWorkers, Jobs: []pendingJobJSON{
					{Job: job, Key: "a.jpg", State: jobRetrying, Due: ended.UTC(), LastError: "panic\nstack"},
					{Job: job, Key: "\xff", State: queue.Running},
				}},
				{Queue: "tag", Pending: 1, Condition: queuePaused, Jobs: []pendingJobJSON{{Job: job, Key: "a.jpg", State: queue.Ready}}},
			}},
			followUpJSON{State: followUpNone, Queue: "albums.done"}, batch.Stats{Sweeper: "host:17"}),
		"batch-failures": batchFailuresAnswer([]batch.Failure{
			{Queue: "resize", Key: "a.jpg", Job: job, Reason: batch.Dead, Error: "panic\nstack"},
			{Queue: "resize", Key: "\xff", Job: job, Reason: batch.Removed},
		}),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}

func TestTopicOutput(t *testing.T) {
	at := pubsub.Offset{Revision: 12, Index: 3}
	m := &pubsub.Msg[[]byte]{
		Topic: "orders", Offset: at, Partition: 1, Key: "k", Header: pubsub.Header{"a": "b"},
		Time: time.UnixMilli(1_700_000_000_123), Value: []byte{0xff, 'x'},
	}
	clitest.GoldenAnswer(t, "topic-message", func(output string) cmdutil.Answer { return messageAnswer(m, output) })
	for name, r := range map[string]cmdutil.Answer{
		"topic-list": topicsAnswer([]pubsub.Info{
			{Name: "orders", Partitions: 8, Retention: pubsub.Retention{Age: 24 * time.Hour, Messages: 5}},
			{Name: "z", Partitions: 1},
		}),
		"topic-groups": groupsAnswer([]groupJSON{groupOf("billing", pubsub.Lag{Messages: 7, Partitions: []pubsub.PartitionLag{
			{Partition: 0, Owner: "abc", After: at, Messages: 7}, {Partition: 1},
		}})}),
		"topic-offset": offsetAnswer(at),
	} {
		clitest.GoldenAnswer(t, name, func(string) cmdutil.Answer { return r })
	}
}
