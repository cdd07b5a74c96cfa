//go:build integration

package delivery

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	keyedCallers = 3
	// In one round, each caller makes callsPerRound calls for keysPerRound keys. The next round has newKeysPerRound other
	// keys, so that many keys have a last change during the faults.
	callsPerRound   = 8
	keysPerRound    = 5
	newKeysPerRound = 3

	queuePrefix = "q/" + queueName + "/"
)

// TestKeyed has several processes replace and cancel the jobs of the same few unique keys.
//
// Guarantee of recipes/queue: Replaced jobs.
// Guarantee of recipes/queue: Late requests.
// Guarantee of docs/guarantees.md: Replaced jobs.
func TestKeyed(t *testing.T) {
	forSeeds(t, testrun.Size[uint64](5, 5, 250), []int{1, 1, 3}, func(r *run) {
		k := openKeyed(r)
		r.play(k, func() { checkKeyed(r, k.ledger) })
	})
}

// keyed is the recipe of TestKeyed.
type keyed struct {
	t      *testing.T
	random *random // of the test's goroutine
	admin  *client.Client
	ledger *keyedLedger

	operator *queue.Queue[version]
	callers  []*keyedCaller
	firstKey int // of the current round
}

// keyedCaller is a process that changes jobs. It makes one call at a time.
type keyedCaller struct {
	*process
	queue *queue.Queue[version]
}

func openKeyed(r *run) *keyed {
	k := &keyed{t: r.t, random: r.random.split(), admin: r.admin, ledger: newKeyedLedger(r.t)}
	var err error
	k.operator, err = queue.Open[version](r.t.Context(), r.admin, queueName, queue.WithShards(r.random.between(1, 4)))
	require.NoError(r.t, err)
	for range keyedCallers {
		p := r.newProcess()
		q, err := queue.Open[version](r.t.Context(), p.client, queueName)
		require.NoError(r.t, err)
		k.callers = append(k.callers, &keyedCaller{process: p, queue: q})
	}
	return k
}

// send is one round of calls.
func (k *keyed) send(ctx context.Context, _, _ int) {
	k.firstKey += newKeysPerRound
	filled := k.mayBeFilled(ctx) // incidents happen only between rounds
	var wg sync.WaitGroup
	for _, caller := range k.callers {
		wg.Go(func() {
			for n := 0; n < callsPerRound && ctx.Err() == nil; n++ {
				k.changeKey(ctx, caller, filled)
				bubble.Sleep(caller.random.upTo(pick(caller.random, 0, 20*time.Millisecond, 300*time.Millisecond)))
			}
		})
	}
	wg.Wait()
}

// changeKey replaces or removes the job of one of the round's keys. After an uncertain replace it mostly removes the job at
// once. If the key was free, only the fence then stops the late request.
func (k *keyed) changeKey(ctx context.Context, caller *keyedCaller, filled bool) {
	key := uniqueKey(k.firstKey + caller.random.between(0, keysPerRound-1))
	if caller.random.oneIn(4) {
		k.remove(ctx, caller, key, filled)
		return
	}
	err := k.replace(ctx, caller, key)
	if errors.Is(err, client.ErrUncertain) && !caller.random.oneIn(4) {
		k.remove(ctx, caller, key, filled)
	}
}

// mayBeFilled reports false only if no incident has filled the quota.
func (k *keyed) mayBeFilled(ctx context.Context) bool {
	res, err := k.admin.Get(ctx, fillPrefix, client.Prefix(), client.KeysOnly())
	return err != nil || len(res.KVs) > 0
}

// call makes the change c, and records its outcome. Some calls give up so soon that a late request outlives them.
func (k *keyed) call(ctx context.Context, caller *keyedCaller, c *change, f func(context.Context) error) {
	limit := callTimeout
	if caller.random.oneIn(4) {
		limit = 10*time.Millisecond + caller.random.upTo(30*time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c.err = f(ctx)
	c.returned = time.Now()
	c.lastBegun = k.ledger.lastChange()
	c.seen = caller.client.Seen()
}

func (k *keyed) remove(ctx context.Context, caller *keyedCaller, key uniqueKey, filled bool) {
	c := k.ledger.newChange(key)
	c.isRemoval = true
	k.call(ctx, caller, c, func(ctx context.Context) (err error) {
		c.removed, err = caller.queue.CancelUnique(ctx, key.String())
		return err
	})
	c.mayLackFence = filled && !c.removed
	if c.isAcknowledged() {
		c.journals = k.readJournals()
	}
}

func (k *keyed) replace(ctx context.Context, caller *keyedCaller, key uniqueKey) error {
	c := k.ledger.newChange(key)
	delay := caller.random.upTo(pick(caller.random, 0, 0, 300*time.Millisecond, maxPause))
	job := queue.Item[version]{Value: version{Key: key, Change: c.n}, Opts: append(key.options(delay), queue.Replace())}
	enqueue := pick(caller.random, caller.enqueue, caller.enqueue, caller.enqueueInTx, caller.enqueueInTx, caller.enqueueInBatch)
	k.call(ctx, caller, c, func(ctx context.Context) error { return enqueue(ctx, job) })
	assert.NotErrorIs(k.t, c.err, queue.ErrDuplicate)
	return c.err
}

func (caller *keyedCaller) enqueue(ctx context.Context, job queue.Item[version]) error {
	_, err := caller.queue.Enqueue(ctx, job.Value, job.Opts...)
	return err
}

func (caller *keyedCaller) enqueueInTx(ctx context.Context, job queue.Item[version]) error {
	tx := caller.client.Begin(ctx)
	if _, err := caller.queue.EnqueueTx(tx, job.Value, job.Opts...); err != nil {
		return err
	}
	_, err := tx.Commit(ctx)
	return err
}

func (caller *keyedCaller) enqueueInBatch(ctx context.Context, job queue.Item[version]) error {
	_, err := caller.queue.EnqueueBatch(ctx, queue.Item[version]{Value: version{Key: noKey}}, job)
	return err
}

// readJournals returns the workers' claims as they are now.
func (k *keyed) readJournals() journals {
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Millisecond)
	defer cancel()
	res, err := k.admin.Get(ctx, queuePrefix+"j/", client.Prefix())
	return journals{kvs: res.KVs, known: err == nil}
}

// operate checks invariant 17. It may then reshard the queue or move a job.
func (k *keyed) operate(ctx context.Context) {
	held := make(map[uniqueKey]bool)
	var ids []queue.ID
	for in, err := range k.operator.Items(ctx, queue.Filter{}) {
		if err != nil {
			return
		}
		var v version
		require.NoError(k.t, json.Unmarshal(in.Payload, &v))
		assert.False(k.t, held[v.Key], "one job: the queue has two jobs of key %v", v.Key)
		held[v.Key] = v.Key != noKey && v.Key.kind() != debounced
		ids = append(ids, in.ID)
	}
	switch n := k.random.between(1, 14); {
	case n == 1:
		_ = k.operator.Reshard(client.WithReserve(ctx), k.random.between(1, 5))
	case n <= 4 && len(ids) > 0:
		_ = k.operator.Reschedule(ctx, pick(k.random, ids...), time.Now().Add(k.random.upTo(maxPause)))
	}
}

func (k *keyed) backlog(ctx context.Context) (string, error) { return backlogOf(ctx, k.operator) }

// redriveAll has nothing to do: no job of these runs becomes a dead letter.
func (k *keyed) redriveAll(context.Context) error { return nil }

func (k *keyed) consume(ctx context.Context, p *process) error {
	q, err := openPatiently(ctx, func() (*queue.Queue[version], error) {
		return queue.Open[version](ctx, p.client, queueName, queue.WithMaxAttempts(manyAttempts), queue.WithMaxCrashes(manyAttempts),
			queue.WithBackoff(func(int) time.Duration { return p.random.upTo(400 * time.Millisecond) }))
	})
	if err != nil {
		return err
	}
	handle := func(ctx context.Context, j *queue.Job[version]) error { return k.handle(ctx, q, p.random, j) }
	return q.Run(ctx, handle, queue.WithConcurrency(pick(p.random, 1, 2, 8)), queue.WithDrainTimeout(p.random.upTo(200*time.Millisecond)))
}

// handle fails, snoozes, or stages the job's effect and its successor. It can succeed although ctx has ended.
func (k *keyed) handle(ctx context.Context, q *queue.Queue[version], random *random, j *queue.Job[version]) error {
	v := j.Value
	if v.Key == noKey {
		return nil
	}
	end := k.ledger.begin(ctx, j)
	defer end()
	if !backoff.Sleep(ctx, random.upTo(pick(random, 0, 50*time.Millisecond, 400*time.Millisecond))) {
		bubble.Sleep(random.upTo(200 * time.Millisecond)) // it is slow to stop
	}
	switch percent := random.between(1, 100); {
	case percent <= 15:
		return errFailed
	case percent <= 25:
		return queue.Snooze(random.upTo(300 * time.Millisecond))
	}
	j.Tx().Put(v.effectKey(), nil)
	if v.isLastTick() {
		return nil
	}
	v.Tick++
	opts := v.Key.options(random.upTo(100 * time.Millisecond))
	if random.oneIn(2) { // a successor gets the key with or without the option
		opts = append(opts, queue.Replace())
	}
	_, err := q.EnqueueTx(j.Tx(), v, opts...)
	return err
}
