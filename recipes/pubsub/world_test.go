package pubsub_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

// world is one case.
type world struct {
	*groupRig
	plan
	tasks   *pubsub.Topic[task]
	reopens bool         // each call has a Topic of its own
	revoked int          // sessions that members have lost
	joined  atomic.Int32 // members after the first

	mu      sync.Mutex // protects what follows
	states  map[task]*taskState
	running map[*call]bool
}

type taskState struct {
	calls, successes int
	failed           time.Time // of the last attempt that the handler failed
	failedAttempt    int
}

// call is a call of the handler whose context has not ended.
type call struct {
	task
	member *worldMember
}

type worldMember struct {
	*process
	topic   *pubsub.Topic[task]
	session *client.Session
	revoked atomic.Bool // it may overlap with others until it notices
}

func (w *world) openTasks(c *client.Client) *pubsub.Topic[task] {
	topic, err := pubsub.Open[task](w.Context(), c, "t", w.plan.open...)
	require.NoError(w, err)
	return topic
}

// forCall returns the topic to make a call with.
func (w *world) forCall(c *client.Client, topic *pubsub.Topic[task]) *pubsub.Topic[task] {
	if w.reopens {
		return w.openTasks(c)
	}
	return topic
}

// timesOut reports whether calls have a timeout that the test can wait for.
func (w *world) timesOut() bool {
	limit := cmp.Or(w.ownTimeout, w.timeout)
	if w.batches > 0 && (w.timeout == 0 || w.timeout >= forever.Duration) {
		return false
	}
	return limit > 0 && limit < forever.Duration
}

func (w *world) check(c optiontest.Case) {
	if w.client = w.process().Client; !w.bounded {
		_, err := pubsub.Open[task](w.Context(), w.client, "t", w.plan.open...)
		require.ErrorIs(w, err, pubsub.ErrUnbounded)
		w.plan.open = append(w.plan.open, pubsub.Unlimited())
	}
	w.tasks = w.openTasks(w.client)
	if w.latest {
		_, err := w.tasks.Publish(w.Context(), task{Publisher: -1})
		require.NoError(w, err)
	}
	all := w.drawTasks(c)
	members := []*worldMember{w.member()}
	var received []*pubsub.Msg[task]
	subscriber := w.start(&process{}, func(ctx context.Context) error { return w.read(ctx, &received) })
	w.cluster.Elapse(100 * time.Millisecond)
	var publishers sync.WaitGroup
	for i, tasks := range all {
		publishers.Go(func() { w.send(i%3, tasks) })
	}
	for range 5 {
		w.cluster.Elapse(between(c.Rand, 0, 400*time.Millisecond))
		switch last := members[len(members)-1]; {
		case len(members) == 1 || c.IntN(3) == 0:
			w.joined.Add(1)
			members = append(members, w.member())
		case c.IntN(2) == 0:
			w.stop(last)
			members = members[:len(members)-1]
		case last.session.Err() == nil:
			last.revoked.Store(true)
			w.revoked++
			require.NoError(w, w.client.Revoke(w.Context(), last.session.ID()))
			if w.own {
				<-last.done
				require.ErrorIs(w, last.err, client.ErrSessionLost)
				members[len(members)-1] = w.rejoin(last)
			}
		}
	}
	publishers.Wait()
	w.settle()
	w.checkGroup()
	subscriber.stop()
	<-subscriber.done
	w.checkSubscription(received, subscriber.err)
	for _, m := range members {
		w.stop(m)
	}
}

// drawTasks returns the messages of each publisher. Those that always fail need few attempts, or take minutes.
func (w *world) drawTasks(c optiontest.Case) (all [][]task) {
	for p := range c.Callers {
		var tasks []task
		for seq := range 1 + 24/c.Callers {
			v := task{Publisher: p, Seq: seq, Does: behaviors[c.IntN(len(behaviors))]}
			if limited := w.timesOut(); p > 8 ||
				(v.Does == timesOut || v.Does == sticks) && !limited || (v.Does == timesOut || v.Does == panics) && w.attempts > 3 {
				v.Does = succeeds
			}
			tasks, w.states[v] = append(tasks, v), &taskState{}
		}
		all = append(all, tasks)
	}
	return all
}

// send publishes tasks in order, by Publish, PublishTx or a Publisher.
func (w *world) send(way int, tasks []task) {
	ctx, publisher := w.Context(), w.tasks.Publisher(w.publisher...)
	defer func() { assert.NoError(w, publisher.Close(ctx)) }()
	submit := func(v task, opts []pubsub.PublishOption) (wait func() error) {
		var pending *pubsub.Pending
		var err error
		switch way {
		case 0:
			_, err = w.forCall(w.client, w.tasks).Publish(ctx, v, opts...)
		case 1:
			err = w.client.Update(ctx, func(tx *client.Tx) error { return w.forCall(w.client, w.tasks).PublishTx(tx, v, opts...) })
		default:
			pending, err = publisher.Publish(ctx, v, opts...)
		}
		return func() error {
			if pending != nil {
				_, err = pending.Wait(ctx)
			}
			return err
		}
	}
	var waits []func() error
	for _, v := range tasks {
		opts := []pubsub.PublishOption{pubsub.Timeout(w.ownTimeout)}
		if w.keyOption {
			opts = append(opts, pubsub.Key(v.key()))
		}
		if w.header {
			opts = append(opts, pubsub.WithHeader("own", "yes"))
		}
		if w.dedup {
			opts = append(opts, pubsub.DedupID(fmt.Sprint(v)))
		}
		if waits = append(waits, submit(v, opts)); w.dedup && v.Seq%4 == 0 {
			assert.NoError(w, waits[len(waits)-1]())
			assert.ErrorIs(w, submit(v, opts)(), pubsub.ErrDuplicate)
		}
		w.cluster.Elapse(time.Duration(v.Seq%3) * 40 * time.Millisecond)
	}
	for _, wait := range waits {
		assert.NoError(w, wait())
	}
}

// read is a subscriber that is slower than the publishers.
func (w *world) read(ctx context.Context, received *[]*pubsub.Msg[task]) error {
	for m, err := range w.tasks.Subscribe(ctx, pubsub.Durable("d"), w.subscribe...) {
		if err != nil {
			return err
		}
		*received = append(*received, m)
		w.cluster.Elapse(20 * time.Millisecond)
	}
	return nil
}

func (w *world) member() *worldMember {
	p := w.process()
	return w.startMember(p, w.openTasks(p.Client))
}

// rejoin runs a member again after the loss of its own session.
func (w *world) rejoin(m *worldMember) *worldMember {
	return w.startMember(m.process, w.forCall(m.Client, m.topic))
}

func (w *world) startMember(p *process, topic *pubsub.Topic[task]) *worldMember {
	newSession, opts := p.Session, slices.Clip(w.run)
	if w.own {
		newSession = func(ctx context.Context) (*client.Session, error) { return p.NewSession(ctx) }
	}
	session, err := newSession(w.Context())
	require.NoError(w, err)
	if w.own {
		opts = append(opts, pubsub.WithSession(session))
	}
	m := &worldMember{process: p, topic: topic, session: session}
	w.start(p, func(ctx context.Context) error {
		return runOrBatches(ctx, topic.Group("g"), w.batches, func(ctx context.Context, msg *pubsub.Msg[task]) error { return w.handle(ctx, m, msg) }, opts)
	})
	return m
}

func (w *world) stop(m *worldMember) {
	began := time.Now()
	m.stop()
	<-m.done
	require.ErrorIs(w, m.err, context.Canceled)
	if w.batches == 0 { // a loop ends only when its body returns
		require.LessOrEqual(w, time.Since(began), w.drain+2100*time.Millisecond, "the drain and the stop time")
	}
}

var errTask = errors.New("task failed")

func (w *world) handle(ctx context.Context, member *worldMember, m *pubsub.Msg[task]) (err error) {
	v := m.Value
	if ctx.Err() != nil { // the rest of a batch
		return ctx.Err()
	}
	end := w.begin(ctx, &call{v, member}, m)
	err = errTask
	defer func() { end(err) }()
	if err := work(ctx, 30*time.Millisecond); err != nil {
		return err
	}
	switch {
	case v.Does == commits:
		return m.Tx(ctx, func(tx *client.Tx) error { tx.Put(fmt.Sprint("effect/", v), nil); return nil })
	case v.Does == discards:
		return pubsub.Discard(errTask)
	case v.Does == panics && w.batches == 0:
		panic(errTask)
	case v.Does == panics, v.Does == failsOnce && m.Attempt == 1:
		return errTask
	case v.Does == timesOut:
		return work(ctx, time.Hour)
	case v.Does == sticks && m.Attempt == 1:
		<-ctx.Done()
		end(ctx.Err())
		_ = work(w.Context(), 2*time.Second)
		return errTask
	}
	return nil
}

// begin checks the start of a call, and returns the function that records its end.
func (w *world) begin(ctx context.Context, c *call, m *pubsub.Msg[task]) (end func(error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := w.states[c.task]
	if !assert.NotNil(w, state, "%v is before the group's start", c.task) {
		return func(error) {}
	}
	w.checkMessage(m)
	assert.Equal(w, w.wrapped, ctx.Value(wrappedKey{}) != nil, "middleware")
	assert.LessOrEqual(w, m.Attempt, w.attempts+1+w.extraAttempts(c.task), "attempt; one may be of a member that has not joined again yet")
	if deadline, limited := ctx.Deadline(); w.batches == 0 && assert.Equal(w, cmp.Or(w.ownTimeout, w.timeout) > 0, limited) && limited {
		assert.Equal(w, forever.Cap(cmp.Or(w.ownTimeout, w.timeout)), forever.Cap(time.Until(deadline)), "timeout")
	}
	if state.failedAttempt == m.Attempt-1 && w.batches == 0 {
		assert.GreaterOrEqual(w, time.Since(state.failed), w.backoff-time.Millisecond, "backoff of %v", c.task)
	}
	own := 1
	for other := range w.running {
		if other.member == c.member {
			own++
		}
		if w.keyed && other.key() == c.key() && !other.member.revoked.Load() && !c.member.revoked.Load() {
			assert.Fail(w, "messages of one key overlap", "%v and %v", other.task, c.task)
		}
	}
	assert.LessOrEqual(w, own, w.concurrency, "concurrency")
	for v, earlier := range w.states {
		if w.keyed && !w.lossy && v.Publisher == c.Publisher && v.key() == c.key() && v.Seq < c.Seq {
			assert.True(w, earlier.successes > 0 || earlier.calls > 0 && w.mayDie(v), "%v has overtaken %v", c.task, v)
		}
	}
	state.calls++
	w.running[c] = true
	return func(err error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if delete(w.running, c); err == nil {
			state.successes++
		} else if c.Does == failsOnce && ctx.Err() == nil && !c.member.revoked.Load() {
			state.failed, state.failedAttempt = time.Now(), m.Attempt
		}
	}
}

func (w *world) checkMessage(m *pubsub.Msg[task]) {
	header := pubsub.Header{}
	if w.header {
		header["own"] = "yes"
	}
	if w.stamped {
		header["stamp"] = "yes"
	}
	assert.True(w, maps.Equal(header, m.Header), "headers %v", m.Header)
	assert.True(w, w.keyed && m.Key == m.Value.key() || !w.keyed && m.Key == "", "key %q", m.Key)
}

// mayDie reports whether a task may become a dead letter. One whose calls hang fails further attempts meanwhile.
func (w *world) mayDie(v task) bool {
	return v.Does != succeeds && v.Does != commits && (v.Does != failsOnce || w.attempts == 1)
}

// extraAttempts returns by how many attempts a task may exceed the limit (rule member-extra-attempt).
func (w *world) extraAttempts(v task) int {
	if v.Does == timesOut || v.Does == sticks {
		return int(w.joined.Load())
	}
	return 0
}

// isLastAttempt reports whether a message that always fails may be buried after so many attempts. A marked call that a
// lost session has interrupted is no failure, but it counts as an attempt until its member joins again (rule crash-mark).
func (w *world) isLastAttempt(v task, attempt int) bool {
	return attempt >= w.attempts && attempt <= w.attempts+w.revoked+w.extraAttempts(v)
}

// settle waits until the group has no lag, and then until dead letters are trimmed and the subscriber has caught up.
func (w *world) settle() {
	for began := time.Now(); ; w.cluster.Elapse(time.Second) {
		lag, err := w.tasks.Group("g").Lag(w.Context())
		require.NoError(w, err)
		if lag.Messages == 0 {
			break
		}
		require.Less(w, time.Since(began), 3*time.Minute, "the group is stuck: %+v", lag)
	}
	// A message that is trimmed while it is retried leaves the lag at once, and may be buried later.
	for before := -1; before != w.buried(); w.cluster.Elapse(w.deadAge + 4*time.Second) {
		before = w.buried()
	}
}

// buried returns how many messages have become dead letters, including those that were trimmed.
func (w *world) buried() int {
	n := w.events.of("drop dead_trimmed")
	for _, err := range w.tasks.Group("g").Dead(w.Context()) {
		require.NoError(w, err)
		n++
	}
	return n
}

// checkGroup checks that each task has succeeded, is a dead letter, or was reported as trimmed.
func (w *world) checkGroup() {
	w.mu.Lock()
	defer w.mu.Unlock()
	letters := 0
	for l, err := range w.tasks.Group("g").Dead(w.Context()) {
		require.NoError(w, errors.Join(err, l.Err))
		require.True(w, w.mayDie(l.Msg.Value), "%v was buried: %s", l.Msg.Value, l.Error)
		require.True(w, l.Msg.Value.Does == discards || w.isLastAttempt(l.Msg.Value, l.Msg.Attempt), "%v was buried after %d attempts", l.Msg.Value, l.Msg.Attempt)
		w.checkMessage(l.Msg)
		letters++
	}
	require.True(w, w.deadAge == 0 || letters == 0, "dead letters outlive their age")
	require.True(w, w.deadMax == 0 || letters <= w.deadMax, "%d dead letters", letters)
	unfinished := 0
	for v, state := range w.states {
		if state.successes == 0 {
			unfinished++
			require.True(w, w.lossy || w.mayDie(v) && state.calls > 0, "%v was not handled", v)
		} else if v.Does == commits {
			kv, err := w.client.GetOne(w.Context(), fmt.Sprint("effect/", v))
			require.NoError(w, err)
			require.EqualValues(w, 1, kv.Version, "effects of %v", v)
		}
	}
	lag, err := w.tasks.Group("g").Lag(w.Context())
	require.NoError(w, err)
	require.GreaterOrEqual(w, w.events.of("drop trimmed"), int(lag.Trimmed), "losses that were reported")
	buried := letters + w.events.of("drop dead_trimmed")
	if w.lossy {
		require.GreaterOrEqual(w, buried+int(lag.Trimmed), unfinished, "messages have disappeared")
	} else {
		require.Equal(w, unfinished, buried, "dead letters")
		require.Zero(w, w.events.of("drop trimmed"))
	}
}

// checkSubscription checks the order of what was received, and that only the chosen options have left anything out.
func (w *world) checkSubscription(received []*pubsub.Msg[task], err error) {
	missing, last := 0, make(map[string]int)
	for v := range w.states {
		if !w.filtered || !w.keyed || v.key() != "key 0" {
			missing++
		}
	}
	for i, m := range received {
		w.checkMessage(m)
		require.True(w, i == 0 || received[i-1].Offset.Compare(m.Offset) < 0, "offsets")
		require.False(w, w.filtered && m.Key == "key 0", "filter")
		require.True(w, m.Missed == 0 || w.slow == pubsub.DropOldest, "missed")
		if sender := fmt.Sprint(m.Value.Publisher, m.Key); w.keyed {
			require.GreaterOrEqual(w, m.Value.Seq, last[sender], "order of a publisher's key")
			last[sender] = m.Value.Seq + 1
		}
		missing -= 1 + int(m.Missed)
	}
	if w.slow == pubsub.SlowError && errors.Is(err, pubsub.ErrSlow) {
		return
	}
	require.ErrorIs(w, err, context.Canceled)
	if skips := w.filtered && w.slow == pubsub.DropOldest; !w.lossy && !skips { // Missed also counts what the filter would skip
		require.Zero(w, missing, "messages that the subscriber did not get")
	}
}
