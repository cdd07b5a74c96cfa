package outage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errDown = errors.New("dependency is down")

var jobKinds = []string{"plain", "packed", "grouped"}

// kindsOr returns jobKinds, or in the default run only the sample.
func kindsOr(sample string) []string { return testrun.Size([]string{sample}, jobKinds, jobKinds) }

// withoutRoom runs a test for each of kindsOr(sample), on the result of queueWithoutRoom.
func withoutRoom(t *testing.T, sample string, values []string, test func(s *teams, q *queue.Queue[string], warnings func() string)) {
	for _, kind := range kindsOr(sample) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) { test(queueWithoutRoom(t, kind, values)) })
		})
	}
}

// queueWithoutRoom returns a queue of team a that has the values, and no room for any retry.
func queueWithoutRoom(t *testing.T, kind string, values []string, opts ...queue.EnqueueOption) (_ *teams, _ *queue.Queue[string], warnings func() string) {
	s := newTeams(t, 1<<30)
	c, warnings := s.member.WarningClient()
	q, err := queue.Open[string](s.ctx, c.Namespace("a/"), "jobs", queue.WithShards(1), queue.WithMaxAttempts(1000))
	require.NoError(t, err)
	s.sendKind(q, kind, values, opts...)
	s.leaveNoRoom()
	return s, q, warnings
}

// leaveNoRoom fills the prefix of team a, and half of its reserve.
func (s *teams) leaveNoRoom() {
	s.setQuota("a/", reserveBytes/2)
	s.fillWithPuts("a")
	s.setQuota("a/", 1<<10)
	s.member.Elapse(10 * time.Second) // until the client notices the quota
}

// sendKind enqueues the values as one of jobKinds.
func (s *teams) sendKind(q *queue.Queue[string], kind string, values []string, common ...queue.EnqueueOption) {
	pack := 1
	if kind == "packed" {
		pack = 8
	}
	p, err := q.Producer(queue.WithPack(pack), queue.WithLinger(time.Second))
	require.NoError(s, err)
	for i, value := range values {
		opts := slices.Clip(common)
		if kind == "grouped" {
			opts = append(opts, queue.Group(fmt.Sprint(i)))
		}
		require.NoError(s, errorOf(p.Send(s.ctx, value, opts...)))
	}
	require.NoError(s, p.Close(s.ctx))
}

func words(n int, text string) []string { return strings.Fields(strings.Repeat(text+" ", n)) }

func TestUnstoredRetriesKeepTheirAttemptsAndDelays(t *testing.T) {
	const jobs = 16
	withoutRoom(t, "grouped", words(jobs, "job"), func(s *teams, q *queue.Queue[string], warnings func() string) {
		began := time.Now()
		var calls atomic.Int64
		s.work(q, func(j *job) error {
			calls.Add(1)
			assert.WithinDuration(s, began.Add(time.Duration(j.Attempt-1)*time.Minute), time.Now(), 5*time.Second)
			if j.Attempt == 4 {
				return nil
			}
			return queue.Retry(errDown, time.Minute)
		})
		s.member.Elapse(90 * time.Second)
		require.Equal(s, jobs, s.stats(q).Ready)
		require.Contains(s, warnings(), "no room to store retries")

		s.setQuota("a/", 64<<20)
		s.member.Elapse(time.Minute)
		require.Equal(s, jobs, s.stats(q).Delayed, "with room they are stored")
		s.awaitEmpty(q)
		require.EqualValues(s, 4*jobs, calls.Load())
	})
}

// The failing jobs are always due, and are more than a worker reads ahead.
//
// Guarantee of server: Failures near a quota.
func TestUnstoredRetriesLetLaterJobsRun(t *testing.T) {
	withoutRoom(t, "plain", append(words(1199, "bad"), "good"), func(s *teams, q *queue.Queue[string], _ func() string) {
		var passed atomic.Bool
		s.work(q, func(j *job) error {
			if j.Value == "good" {
				passed.Store(true)
				return nil
			}
			backoff.Sleep(s.ctx, time.Second)
			return queue.Retry(errDown, 0)
		})
		s.await("the last job has run", passed.Load)
	})
}

func TestReceivePassesUnstoredRetries(t *testing.T) {
	const bad = 23
	withoutRoom(t, "packed", append(words(bad, "bad"), "good"), func(s *teams, q *queue.Queue[string], _ func() string) {
		var received []string
		for range bad + 1 {
			ds, release, err := q.Receive(s.ctx, 1)
			require.NoError(s, err)
			received = append(received, ds[0].Value)
			require.NoError(s, ds[0].Finish(s.ctx, queue.Retry(errDown, time.Hour)))
			release()
		}
		require.Contains(s, received, "good")
	})
}

// Each chunk needs a key for the jobs that have succeeded. Without room for those, the worker stops at the chunks that it has.
//
// Guarantee of server: Failures near a quota.
func TestPartlyFailingChunksLeaveRoomToDrain(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it needs 1,300 chunks")
	const chunks = 1300
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s, q, warnings := queueWithoutRoom(t, "packed", words(chunks, "good bad bad bad bad bad bad bad"))
		before := s.used()
		var repaired atomic.Bool
		s.work(q, func(j *job) error {
			if j.Value == "good" || repaired.Load() {
				return nil
			}
			return queue.Retry(errDown, 20*time.Second)
		})
		s.member.Elapse(19 * time.Second)
		require.Contains(s, warnings(), "no room to set aside")
		require.Less(s, s.used()-before, int64(chunks*256))
		repaired.Store(true)
		s.awaitEmpty(q)
	})
}

// A call that ignores its context is abandoned, and returns later.
func TestRetriesOfHangingCallsNeedRoomToo(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it lets 128 jobs hang many times")
	withoutRoom(t, "packed", words(128, "job"), func(s *teams, _ *queue.Queue[string], _ func() string) {
		q, err := queue.Open[string](s.ctx, s.client("a"), "jobs", queue.WithTimeout(100*time.Millisecond))
		require.NoError(s, err)
		before := s.used()
		var repaired atomic.Bool
		s.work(q, func(*job) error {
			if !repaired.Load() {
				backoff.Sleep(s.ctx, 8*time.Second)
			}
			return nil
		})
		s.member.Elapse(4 * time.Minute)
		assert.Less(s, s.used()-before, int64(20<<10))
		repaired.Store(true)
		s.awaitEmpty(q)
		s.member.Elapse(10 * time.Second) // the last abandoned calls return
	})
}

func TestRetriesOfJobsWithATTLUseTheReserve(t *testing.T) {
	const jobs = 400
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		q := s.queue(s.client("a"), "jobs")
		s.send(q, jobs, 1, "job", queue.TTL(time.Minute))
		s.fillWithPuts("a")
		s.work(q, func(*job) error { return queue.Retry(errDown, time.Hour) })
		s.member.Elapse(5 * time.Second)
		require.Equal(t, jobs, s.stats(q).Delayed)
	})
}

// One worker fails each job at once, and so claims nearly all of them first.
func TestUnstoredRetriesPassToAnotherWorker(t *testing.T) {
	const jobs = 256
	withoutRoom(t, "plain", words(jobs, "job"), func(s *teams, q *queue.Queue[string], _ func() string) {
		faulty, err := queue.Open[string](s.ctx, s.client("a"), "jobs", queue.WithMaxAttempts(5))
		require.NoError(s, err)
		s.work(faulty, func(*job) error { return errDown })
		var done atomic.Int64
		s.work(q, func(*job) error {
			backoff.Sleep(s.ctx, 20*time.Millisecond)
			done.Add(1)
			return nil
		})
		s.member.Elapse(30 * time.Second)
		require.EqualValues(s, jobs, done.Load())
	})
}

// Each new owner of a shard reads all of its unstored retries, so jobs that fail everywhere must not keep it moving.
func TestUnstoredRetriesStayOnceAllWorkersHaveTried(t *testing.T) {
	const workers = 3
	withoutRoom(t, "grouped", words(8, "job"), func(s *teams, _ *queue.Queue[string], _ func() string) {
		var calls [workers]atomic.Int64
		for i := range workers {
			q, err := queue.Open[string](s.ctx, s.client("a"), "jobs", queue.WithMaxAttempts(1000))
			require.NoError(s, err)
			s.work(q, func(*job) error {
				calls[i].Add(1)
				return queue.Retry(errDown, 2*time.Second)
			})
		}
		callersWithin := func(d time.Duration) (n int) {
			s.member.Elapse(d)
			for i := range calls {
				if calls[i].Swap(0) > 0 {
					n++
				}
			}
			return n
		}
		require.Equal(s, workers, callersWithin(20*time.Second))
		require.Equal(s, 1, callersWithin(20*time.Second))
	})
}

func TestUnstoredTimeoutsCountAsAttempts(t *testing.T) {
	withoutRoom(t, "packed", words(8, "job"), func(s *teams, q *queue.Queue[string], _ func() string) {
		var calls atomic.Int64
		wait := func(ctx context.Context, _ *job) error {
			calls.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}
		for range 2 {
			view, err := queue.Open[string](s.ctx, s.client("a"), "jobs", queue.WithMaxAttempts(3), queue.WithTimeout(time.Second))
			require.NoError(s, err)
			s.start(func(ctx context.Context) error { return view.Run(ctx, wait, queue.WithConcurrency(16)) })
		}
		s.member.Elapse(2 * time.Minute)
		require.Equal(s, 8, s.stats(q).Dead)
		require.GreaterOrEqual(s, calls.Load(), int64(8*(3+2)), "the first two are excused")
	})
}

// A consumer that is started for each job, as by cron, remembers no retry.
func TestShortLivedConsumersPassFailingJobs(t *testing.T) {
	packs := []int{1, 4}
	for _, pack := range testrun.Size(packs[1:], packs, packs) {
		t.Run(fmt.Sprint("pack ", pack), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := limitedTeams(t)
				q := s.queue(s.client("a"), "jobs")
				s.send(q, 200, pack, strings.Repeat("x", 1<<10))
				s.fillWithPuts("a")

				var failed []queue.ID
				for range 12 {
					ds, release, err := s.queue(s.client("a"), "jobs").Receive(s.ctx, 1)
					require.NoError(t, err)
					require.NotContains(t, failed, ds[0].ID)
					failed = append(failed, ds[0].ID)
					require.NoError(t, ds[0].Finish(s.ctx, queue.Retry(errDown, time.Hour)))
					release()
				}
			})
		})
	}
}

// More jobs fail than have room for a parked journal. Another worker takes over when their TTL has passed.
func TestStartedJobsOutliveTheirTTLWithoutRoom(t *testing.T) {
	for _, kind := range kindsOr("plain") {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s, q, _ := queueWithoutRoom(t, kind, words(2500, "job"), queue.TTL(time.Minute))
				before := s.used()
				var started, done atomic.Int64
				fail := func(context.Context, *job) error {
					started.Add(1)
					return queue.Retry(errDown, 70*time.Second)
				}
				ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
				defer cancel()
				if err := q.Run(ctx, fail, queue.WithConcurrency(16)); !errors.Is(err, ctx.Err()) {
					require.NoError(t, err)
				}
				require.Positive(t, started.Load())
				// The worker stops after 400 to 500 KiB, depending on the Go scheduler. All the jobs would take over 1,000 KiB.
				require.Less(t, s.used()-before, int64(750<<10))

				next, err := queue.Open[string](s.ctx, s.client("a"), "jobs")
				require.NoError(t, err)
				s.work(next, func(*job) error {
					done.Add(1)
					return nil
				})
				s.awaitEmpty(q)
				require.Equal(t, started.Load(), done.Load())
			})
		})
	}
}

// The healthy worker needs 120 s for the backlog. Five attempts take 170 s if a job is left to it for 30 s after each.
func TestTimeoutsInOneWorkerMakeNoDeadLetters(t *testing.T) {
	const jobs = 24
	faults := []string{"timeout", "hang"}
	for _, fault := range testrun.Size(faults[1:], faults, faults) {
		t.Run(fault, func(t *testing.T) {
			withoutRoom(t, "grouped", words(jobs, "job"), func(s *teams, q *queue.Queue[string], _ func() string) {
				ended := make(chan struct{})
				defer close(ended)
				run := func(slots int, handle func(context.Context, *job) error) {
					view, err := queue.Open[string](s.ctx, s.client("a"), "jobs", queue.WithMaxAttempts(5), queue.WithTimeout(10*time.Second))
					require.NoError(s, err)
					s.start(func(ctx context.Context) error { return view.Run(ctx, handle, queue.WithConcurrency(slots)) })
				}
				run(1, func(ctx context.Context, _ *job) error {
					backoff.Sleep(ctx, 5*time.Second)
					return nil
				})
				run(32, func(ctx context.Context, _ *job) error {
					if fault == "hang" {
						<-ended
					}
					<-ctx.Done()
					return ctx.Err()
				})
				s.member.Elapse(2 * time.Minute)
				s.awaitEmpty(q)
				require.Zero(s, s.stats(q).Dead)
			})
		})
	}
}

// The first retry of a grouped job takes a key, which the later ones only rewrite.
func TestLaterRetriesOfGroupedJobsNeedNoRoom(t *testing.T) {
	const jobs = 200
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := limitedTeams(t)
		q := s.queue(s.client("a"), "jobs")
		s.sendKind(q, "grouped", words(jobs, strings.Repeat("x", 1<<10)))
		s.work(q, func(*job) error { return queue.Retry(errDown, time.Minute) })
		s.member.Elapse(5 * time.Second)
		s.fillWithPuts("a")
		s.member.Elapse(time.Minute)
		require.Equal(t, jobs, s.stats(q).Delayed)
	})
}

// A consumer that leaves must park each job with a TTL that it has started.
func TestLeavingConsumersStartFewJobsWithATTL(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it needs a large backlog")
	retry := queue.Retry(errDown, time.Hour)
	for name, consume := range map[string]func(context.Context, *queue.Queue[string]) error{
		"Run": func(ctx context.Context, q *queue.Queue[string]) error {
			return q.Run(ctx, func(context.Context, *job) error { return retry }, queue.WithConcurrency(8))
		},
		"Receive": func(ctx context.Context, q *queue.Queue[string]) error {
			ds, release, err := q.Receive(ctx, 100)
			if err != nil {
				return err
			}
			defer release()
			for _, d := range ds {
				err = errors.Join(err, d.Finish(ctx, retry))
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s, q, _ := queueWithoutRoom(t, "plain", words(2000, "job"), queue.TTL(24*time.Hour))
				before := s.used()
				for range 20 {
					ctx, cancel := context.WithTimeout(s.ctx, 2*time.Second)
					if err := consume(ctx, q); !errors.Is(err, context.DeadlineExceeded) {
						assert.NoError(t, err)
					}
					cancel()
				}
				require.Less(t, s.used()-before, int64(550<<10))
			})
		})
	}
}

func TestOmittedErrorIsNotShownAsAnEarlierOne(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		c, _ := s.member.WarningClient()
		q, err := queue.Open[string](s.ctx, c.Namespace("a/"), "jobs")
		require.NoError(t, err)
		// This one's dead letter takes the room that every queue has for some.
		require.NoError(t, errorOf(q.Enqueue(s.ctx, strings.Repeat("x", 64<<10), queue.Attempts(1))))
		same, err := q.Enqueue(s.ctx, errDown.Error(), queue.Attempts(2))
		require.NoError(t, err)
		other, err := q.Enqueue(s.ctx, "bad address", queue.Attempts(2))
		require.NoError(t, err)
		s.work(q, func(j *job) error {
			if j.Attempt == 1 {
				return queue.Retry(errDown, time.Minute)
			}
			return errors.New(j.Value)
		})
		s.member.Elapse(time.Second)
		s.leaveNoRoom()
		s.member.Elapse(time.Minute)
		for id, want := range map[queue.ID]string{same: errDown.Error(), other: "see the worker's log"} {
			letter, err := q.Get(s.ctx, id)
			require.NoError(t, err)
			require.Equal(t, queue.Dead, letter.State)
			require.Equal(t, want, letter.LastError)
		}
	})
}

// While a call hangs, its job is retried in its slot. A grouped job's retries need no room after the first, but their errors do.
func TestHungJobKeepsAnErrorThatRepeatsWithoutRoom(t *testing.T) {
	const storedBytes = 1024
	text := strings.Repeat("x", 2*storedBytes)
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		c, _ := s.member.WarningClient()
		q, err := queue.Open[string](s.ctx, c.Namespace("a/"), "jobs", queue.WithTimeout(time.Second))
		require.NoError(t, err)
		id, err := q.Enqueue(s.ctx, "job", queue.Group("g"))
		require.NoError(t, err)
		hang, endHang := context.WithCancel(s.ctx)
		defer endHang()
		var latest atomic.Pointer[job]
		s.work(q, func(j *job) error {
			latest.Store(j)
			if j.Attempt == 2 {
				<-hang.Done()
			}
			return queue.Retry(errors.New(text), time.Minute)
		})
		s.member.Elapse(90 * time.Second)
		require.Equal(t, 3, latest.Load().Attempt)

		s.leaveNoRoom()
		s.member.Elapse(2 * time.Minute)
		require.Equal(t, 5, latest.Load().Attempt)
		assert.Equal(t, text, latest.Load().LastError)

		endHang()
		s.member.Elapse(time.Second)
		stored, err := q.Get(s.ctx, id)
		require.NoError(t, err)
		assert.Equal(t, text[:storedBytes], stored.LastError)
	})
}

// On an etcd that is not compacted, each write of the cursor would take more space than the letter.
func TestMessagesWithoutRoomForALetterAreRetriedWithoutWrites(t *testing.T) {
	const messages = 20
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := newTeams(t, 1<<30)
		c, _ := s.member.WarningClient()
		topic, err := pubsub.Open[string](s.ctx, c.Namespace("a/"), "events", pubsub.Unlimited())
		require.NoError(t, err)
		for range messages {
			require.NoError(t, errorOf(topic.Publish(s.ctx, strings.Repeat("x", 40<<10))))
		}
		s.leaveNoRoom()
		group := topic.Group("g")
		var calls atomic.Int64
		ctx, cancel := context.WithCancel(s.ctx)
		var consumer sync.WaitGroup
		defer consumer.Wait()
		defer cancel()
		consumer.Go(func() {
			assert.ErrorIs(t, group.Run(ctx, func(context.Context, *pubsub.Msg[string]) error {
				calls.Add(1)
				return errDown
			}, pubsub.WithMaxAttempts(1)), context.Canceled)
		})
		s.member.Elapse(5 * time.Second)
		lag, err := group.Lag(s.ctx)
		require.NoError(t, err)
		require.Positive(t, lag.Failing)
		require.Equal(t, lag.Messages, lag.Failing)

		before, err := c.Get(s.ctx, "unused")
		require.NoError(t, err)
		s.member.Elapse(3 * time.Minute)
		after, err := c.Get(s.ctx, "unused")
		require.NoError(t, err)
		require.Greater(t, calls.Load(), 10*lag.Failing)
		require.Less(t, int(after.Revision-before.Revision), messages)

		s.setQuota("a/", 64<<20)
		s.member.Elapse(time.Minute)
		letters, err := group.DeadCount(s.ctx)
		require.NoError(t, err)
		require.EqualValues(t, messages, letters)
	})
}
