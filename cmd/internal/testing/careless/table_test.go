//go:build integration

package careless

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Each cell sends two values in order. The handler is careless with the first, and the second shows that work goes on.
const first, second = "first", "second"

var errCareless = errors.New("careless")

// row is a careless handler.
type row struct {
	name  string
	needs trait
	test  func(r *rig)
}

// outcome is what has become of the first value.
type outcome struct{ calls, commits, dead int }

// careless handles the first value. call counts from 1.
type careless func(ctx context.Context, d *delivery, call int) error

var rows = []row{
	{"edits its input", 0, editsItsInput},
	{"edits its input and has a conflict", commits, editsAndConflicts},
	{"reuses a buffer that it has staged", commits, reusesABuffer},
	{"keeps its input", 0, keepsItsInput},
	{"commits twice", commits, commitsTwice},
	{"ignores a refused commit", commits, func(r *rig) { r.expect(outcome{calls: 2, commits: 1}, refusedUntil(2)) }},
	{"ignores every refused commit", commits | buries, func(r *rig) { r.expect(outcome{calls: maxAttempts, dead: 1}, refusedUntil(99)) }},
	{"ignores its own error from a transaction", commits, skipsItsCommit},
	{"ignores that it could not publish", commits | wraps, ignoresFailedStaging(publishTooMuch)},
	{"ignores that it could not enqueue", commits | wraps, ignoresFailedStaging(enqueueTooMuch)},
	{"ignores its failed guard", commits, ignoresItsGuard},
	{"returns its failed guard", commits | buries, returnsItsGuard},
	{"calls Done after its failed guard", commits | wraps, callsDoneAfterItsGuard},
	{"ignores its failed guard under a lock", commits | wraps, ignoresItsGuardUnderALock},
	{"ignores a lost lock", commits, ignoresALostHold(lostLock)},
	{"ignores a lost write lock", commits, ignoresALostHold(lostWriteLock)},
	{"ignores a lost leadership", commits, ignoresALostHold(lostLeadership)},
	{"ignores that it stages too much", commits, stagesTooMuch},
	{"ignores conflicts", commits, ignoresConflicts},
	{"ignores a full store", commits, ignoresAFullStore},
	{"returns a typed nil", retries, failsOnce((*nilError)(nil))},
	{"returns a wrapped typed nil", retries, failsOnce(fmt.Errorf("wrapped: %w", (*nilError)(nil)))},
	{"panics", 0, panics},
	{"hangs in one process", buries, hangs},
	{"is slow after staging", commits, isSlowAfterStaging},
	{"commits after its timeout", commits | buries, commitsLate},
	{"returns the other recipe's loss", commits | buries, returnsAForeignLoss},
	{"returns queue.Discard", buries, discards(queue.Discard)},
	{"returns pubsub.Discard", buries, discards(pubsub.Discard)},
	{"returns queue.Snooze", buries, postpones(queue.Snooze(time.Second), outcome{calls: maxAttempts + 1})},
	{"returns pubsub.Snooze", buries, postpones(pubsub.Snooze(time.Second), outcome{calls: maxAttempts + 1})},
	{"returns the error of Allow", buries, returnsARefusal},
	{"wraps the error of Allow", buries, wrapsARefusal},
	{"returns queue.Retry", buries, postpones(queue.Retry(errCareless, time.Second), outcome{calls: maxAttempts, dead: 1})},
	{"returns pubsub.Retry", buries, postpones(pubsub.Retry(errCareless, time.Second), outcome{calls: maxAttempts, dead: 1})},
	{"responds with 422", responds, alwaysResponds(response{status: http.StatusUnprocessableEntity}, outcome{calls: 1, dead: 1})},
	{"responds with 503", responds, alwaysResponds(response{status: http.StatusServiceUnavailable}, outcome{calls: maxAttempts, dead: 1})},
	{"responds with Retry-After", responds, postpones(response{http.StatusTooManyRequests, time.Second}, outcome{calls: maxAttempts + 1})},
	{"times out in one process", responds, timesOutInOneProcess},
	{"asks all jobs to wait", responds, pausesTheWorker(func() error { return response{http.StatusTooManyRequests, 10 * time.Second} }, 4)},
	{"hangs up on all jobs", responds, pausesTheWorker(func() error { panic(http.ErrAbortHandler) }, 9)},
	{"hangs up on two jobs", responds, hangsUpOnTwoJobs},
	{"hangs up in every request", responds, alwaysHangsUp},
	{"hangs in one request", responds, hangsUntil(2, outcome{calls: 2})},
	{"hangs in every request", responds, hangsUntil(99, outcome{calls: maxAttempts, dead: 1})},
}

// Guarantee of recipes/queue: Faulty handlers.
// Guarantee of recipes/pubsub: Faulty handlers.
func TestCarelessHandlers(t *testing.T) {
	for _, row := range rows {
		suitable := slices.DeleteFunc(slices.Clone(ways), func(w way) bool { return w.traits&row.needs != row.needs })
		for _, w := range suitable {
			t.Run(row.name+"/"+w.name, func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { row.test(newRig(t, w)) })
			})
		}
	}
}

// checked returns a handler that counts its calls, checks that it gets what was sent, and passes the first value to h.
func (r *rig) checked(h careless) handler {
	return func(ctx context.Context, d *delivery) error {
		value := string(d.value)
		assert.Contains(r, []string{first, second}, value)
		if r.way.name != "Serve" { // a request has no header
			assert.Equal(r, map[string]string{"of": value}, d.header)
		}
		if call := r.called(value, 1); value == first {
			return h(ctx, d, call)
		}
		return nil
	}
}

func (r *rig) send() {
	r.member.Elapse(time.Second) // so that subscribers are live, and share what they receive
	r.way.source.send(r.driver, first, second)
}

// verify waits until the second value is handled, and checks what has become of the first.
func (r *rig) verify(want outcome) {
	require.Equal(r, want, r.settle(), "the log has:\n%s", r.logged())
}

func (r *rig) settle() outcome {
	r.await("the second value", func() bool { return r.called(second, 0) > 0 })
	r.member.Elapse(1500 * time.Millisecond) // a durable cursor is stored each second
	got := outcome{calls: r.called(first, 0), commits: r.commits()}
	if state := r.way.source.state; state != nil {
		var left int
		left, got.dead = state(r.driver)
		require.Zero(r, left)
	}
	return got
}

// expect runs h in one process.
func (r *rig) expect(want outcome, h careless) {
	r.newProcess().start(r.checked(h))
	r.send()
	r.verify(want)
}

func (r *rig) requireReportedRepeats() {
	require.Positive(r, r.troubles.Load())
	require.Contains(r, r.logged(), "repeating without counting an attempt")
}

func effect(tx *client.Tx) error {
	tx.Put(effectKey, nil)
	return nil
}

// conflictingEffect is effect in a transaction that has a conflict.
func conflictingEffect(tx *client.Tx) error {
	tx.If(client.Exists("missing"))
	return effect(tx)
}

func (d *delivery) edit() {
	clear(d.value)
	clear(d.header)
}

func editsItsInput(r *rig) {
	h := r.checked(func(_ context.Context, d *delivery, call int) error {
		d.edit()
		if call == 1 {
			return errCareless
		}
		return nil
	})
	p, want := r.newProcess(), outcome{calls: 1}
	p.start(h)
	if r.way.traits&fansOut != 0 {
		p.start(h)
	}
	if r.way.traits&(fansOut|retries) != 0 {
		want.calls = 2
	}
	r.send()
	r.verify(want)
}

func editsAndConflicts(r *rig) {
	r.expect(outcome{calls: 2, commits: 1}, func(ctx context.Context, d *delivery, call int) error {
		d.edit()
		if call == 1 {
			return d.commit(ctx, conflictingEffect)
		}
		return d.commit(ctx, effect)
	})
}

func reusesABuffer(r *rig) {
	r.expect(outcome{calls: 1, commits: 1}, func(ctx context.Context, d *delivery, _ int) error {
		return d.commit(ctx, func(tx *client.Tx) error {
			defer d.edit()
			tx.Put(effectKey, d.value)
			return nil
		})
	})
	kv, err := r.driver.client.GetOne(r.Context(), effectKey)
	require.NoError(r, err)
	require.Equal(r, first, string(kv.Value))
}

// keepsItsInput reads, and commits again, what it has kept from an earlier call.
func keepsItsInput(r *rig) {
	kept, want := make(chan *delivery, 1), outcome{calls: 1}
	if r.way.traits&commits != 0 {
		want.commits = 1
	}
	r.expect(want, func(ctx context.Context, d *delivery, _ int) error {
		kept <- d
		if want.commits == 0 {
			return nil
		}
		return d.commit(ctx, effect)
	})
	d := <-kept
	require.Equal(r, first, string(d.value))
	if want.commits > 0 {
		_ = d.commit(r.Context(), effect)
	}
	r.verify(want)
}

func commitsTwice(r *rig) {
	r.expect(outcome{calls: 1, commits: 1}, func(ctx context.Context, d *delivery, _ int) error {
		assert.NoError(r, d.commit(ctx, effect))
		err := d.commit(ctx, effect)
		if r.way.name != "Queue.Run" { // where both are staged in the job's one transaction
			assert.True(r, errors.Is(err, pubsub.ErrHandled) || errors.Is(err, queue.ErrClosed), "second commit: %v", err)
		}
		return err
	})
}

// refusedUntil names a lease that does not exist before the given call, and returns nil all the same.
func refusedUntil(call int) careless {
	return func(ctx context.Context, d *delivery, current int) error {
		_ = d.commit(ctx, func(tx *client.Tx) error {
			if current < call {
				tx.Put("reservation", nil, client.WithLease(12345))
			}
			return effect(tx)
		})
		return nil
	}
}

func skipsItsCommit(r *rig) {
	r.expect(outcome{calls: 1}, func(ctx context.Context, d *delivery, _ int) error {
		assert.ErrorIs(r, d.commit(ctx, func(*client.Tx) error { return errCareless }), errCareless)
		return nil
	})
}

func publishTooMuch(p *process, tx *client.Tx) error {
	return p.topic.PublishTx(tx, make([]byte, pubsub.MessageBytesMax+1))
}

func enqueueTooMuch(p *process, tx *client.Tx) error {
	_, err := p.queue.EnqueueTx(tx, make([]byte, 2<<20))
	return err
}

// ignoresFailedStaging returns only the text of stage's error from its first transaction, and nil from the handler.
func ignoresFailedStaging(stage func(*process, *client.Tx) error) func(*rig) {
	return func(r *rig) {
		p := r.newProcess()
		p.start(r.checked(func(ctx context.Context, d *delivery, call int) error {
			_ = d.commit(ctx, func(tx *client.Tx) error {
				if call == 1 {
					return errors.New(stage(p, tx).Error())
				}
				return effect(tx)
			})
			return nil
		}))
		r.send()
		r.verify(outcome{calls: 2, commits: 1})
	}
}

func stagesTooMuch(r *rig) {
	r.expect(outcome{calls: 2, commits: 1}, ignoresFirstCommit(func(tx *client.Tx) error {
		for i := range 200 {
			tx.Put(fmt.Sprint("rows/", i), nil)
		}
		return nil
	}))
	require.Regexp(r, `--max-txn-ops.*128.*split`, r.logged())
}

// ignoresFirstCommit commits fn in its first call, and ignores the error. Later calls commit the effect.
func ignoresFirstCommit(fn func(*client.Tx) error) careless {
	return func(ctx context.Context, d *delivery, call int) error {
		if call > 1 {
			return d.commit(ctx, effect)
		}
		_ = d.commit(ctx, fn)
		return nil
	}
}

func ignoresConflicts(r *rig) {
	r.newProcess().start(r.checked(func(ctx context.Context, d *delivery, call int) error {
		if call <= 2*maxAttempts {
			_ = d.commit(ctx, conflictingEffect)
			return nil
		}
		return d.commit(ctx, effect)
	}))
	r.send()
	r.verify(outcome{calls: 2*maxAttempts + 1, commits: 1})
	r.requireReportedRepeats()
}

func ignoresAFullStore(r *rig) {
	r.full.Store(true)
	defer time.AfterFunc(5*time.Second, func() { r.full.Store(false) }).Stop()
	r.expect(outcome{calls: 1, commits: 1}, func(ctx context.Context, d *delivery, _ int) error {
		_ = d.commit(ctx, effect)
		return nil
	})
	r.requireReportedRepeats()
}

// nilError has methods that panic for a nil pointer.
type nilError struct{ cause error }

func (e *nilError) Error() string { return e.cause.Error() }
func (e *nilError) Unwrap() error { return e.cause }

func failsOnce(err error) func(*rig) {
	return func(r *rig) {
		r.expect(outcome{calls: 2}, func(_ context.Context, _ *delivery, call int) error {
			if call == 1 {
				return err
			}
			return nil
		})
	}
}

func panics(r *rig) {
	r.expect(outcome{calls: 2}, func(_ context.Context, _ *delivery, call int) error {
		if call == 1 {
			panic(errCareless)
		}
		return nil
	})
}

// hangs has a process in which every call hangs. The healthy one joins meanwhile.
func hangs(r *rig) {
	r.timeout = time.Second
	r.newProcess().start(func(context.Context, *delivery) error {
		r.called("hung", 1)
		<-r.Context().Done()
		return nil
	})
	r.send()
	r.await("the first call", func() bool { return r.called("hung", 0) > 0 })
	healthy := r.checked(func(ctx context.Context, d *delivery, _ int) error { return d.commit(ctx, effect) })
	r.newProcess().start(healthy)
	r.verify(outcome{calls: 1, commits: 1})
}

// commitsLate never has its commit in time. A job's transaction may still commit, but no way repeats it forever.
func commitsLate(r *rig) {
	r.timeout = time.Second
	r.newProcess().start(r.checked(func(ctx context.Context, d *delivery, _ int) error {
		<-ctx.Done()
		_ = d.commit(ctx, effect)
		return nil
	}))
	r.send()
	allowed := []outcome{{calls: maxAttempts, dead: 1}}
	for calls := range maxAttempts { // in each attempt, the Ack of a pulled job races with its timeout
		allowed = append(allowed, outcome{calls: calls + 1, commits: 1})
	}
	require.Contains(r, allowed, r.settle())
}

// isSlowAfterStaging stages a job and a message, and works on while others use that queue and topic.
func isSlowAfterStaging(r *rig) {
	const work = 80 * time.Second
	open := func(c *client.Client) (*queue.Queue[int], *pubsub.Topic[int]) {
		q, err := queue.Open[int](r.Context(), c, "next", queue.WithShards(1))
		assert.NoError(r, err)
		topic, err := pubsub.Open[int](r.Context(), c, "next", pubsub.WithPartitions(1), pubsub.MaxAge(time.Second))
		assert.NoError(r, err)
		return q, topic
	}
	q, topic := open(r.driver.client)
	r.background(func(ctx context.Context) {
		assert.NoError(r, q.Run(ctx, func(ctx context.Context, _ *queue.Job[int]) error {
			_, _ = topic.Publish(ctx, 0) // only the end of the test interrupts these
			_, _ = q.Enqueue(ctx, 0, queue.Delay(5*time.Second))
			return nil
		}))
	})
	_, err := q.Enqueue(r.Context(), 0)
	require.NoError(r, err)
	r.expect(outcome{calls: 1, commits: 1}, func(ctx context.Context, d *delivery, _ int) error {
		q, topic := open(d.client)
		return d.commit(ctx, func(tx *client.Tx) error {
			_, err := q.EnqueueTx(tx, 1)
			err = errors.Join(err, topic.PublishTx(tx, 1), effect(tx))
			r.member.Elapse(work)
			return err
		})
	})
}

func discards(discard func(error) error) func(*rig) {
	return func(r *rig) {
		r.expect(outcome{calls: 1, dead: 1}, func(context.Context, *delivery, int) error { return discard((*nilError)(nil)) })
	}
}

// postpones returns a result that asks for a second's delay, in as many calls as there are attempts.
func postpones(result error, want outcome) func(*rig) {
	return func(r *rig) {
		r.expect(want, func(_ context.Context, _ *delivery, call int) error {
			assert.GreaterOrEqual(r, time.Since(r.began), time.Duration(call)*time.Second)
			if call <= maxAttempts {
				return result
			}
			return nil
		})
	}
}
