package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// stagedQueues has what a transaction has staged, by the namespace of the queue.
type stagedQueues map[string]*staged

// staged is what one run of a transaction has staged in one queue, through any number of Enqueuers.
type staged struct {
	queue   *store.Queue
	round   int               // of the commit, in which queue was read
	holders map[string]string // the jobs that have unique keys: staged ones, and those with a staged successor
}

// stagedRoom is the room of a staged job, in the queue and in the store.
type stagedRoom struct {
	release   func() // of its reservation in the queue
	reserved  time.Time
	handler   bool // the transaction ends a job or a message
	admission space.Admission
}

// Stage adds a job to the caller's transaction. It reads nothing in the transaction, and the job's times and conditions
// are set at the commit, so the caller may work for any time in between. ctx is for the hooks.
func (e *Enqueuer) Stage(ctx context.Context, tx *client.Tx, job *Job) (id string, err error) {
	span, jobs := e.observe(ctx, job)
	defer func() { span.Staged(id, err) }()
	own := tx.In(e.store.Client)
	job = jobs[0]
	s, err := e.stagedIn(own)
	if err != nil {
		return "", err
	}
	if err := e.refuseTaken(own, s, job); err != nil {
		return "", err
	}
	room, err := e.admitStaged(own, s, job)
	if err != nil {
		return "", err
	}
	d, err := draft(e.store, job, s.queue, rand.IntN(store.ShardsMax))
	if err != nil {
		room.release()
		return "", err
	}
	for _, key := range job.UniqueKeys() {
		s.holders[key] = d.Item.Job
	}
	tx.AfterCommit(func(client.Revision) { room.release() })
	own.StageLate(1+len(job.UniqueKeys()), func(ctx context.Context, round int) ([]client.Compare, []client.Op, error) {
		if err := e.confirmRoom(ctx, s, room); err != nil {
			return nil, nil, err
		}
		return e.build(ctx, s, job, *d, round)
	})
	return d.Item.Job, nil
}

// admitStaged is admit for a job of a transaction.
func (e *Enqueuer) admitStaged(tx *client.Tx, s *staged, job *Job) (*stagedRoom, error) {
	ctx := tx.Context()
	if err := e.Check(ctx, job); err != nil {
		return nil, err
	}
	release, err := e.reserve(ctx, 1, false, s) // a wait would make the transaction's reads stale
	if errors.Is(err, ErrFull) {
		return nil, cmp.Or(tx.CheckReads(), err)
	}
	if err != nil {
		return nil, err
	}
	room := &stagedRoom{release: release, reserved: time.Now(), handler: space.IsDraining(ctx)}
	room.admission, err = e.space.AdmitStaged(ctx, job.size())
	if err != nil {
		release()
		return nil, err
	}
	return room, nil
}

// confirmRoom is called before each commit. It renews a reservation that has lapsed, unless that could run a handler again.
func (e *Enqueuer) confirmRoom(ctx context.Context, s *staged, room *stagedRoom) error {
	if room.handler || time.Since(room.reserved) < stagedAge {
		return room.admission(ctx)
	}
	room.release()
	room.release = func() {}
	release, err := e.reserve(ctx, 1, false, s)
	if errors.Is(err, ErrFull) { // the caller must learn of it
		return fmt.Errorf("%w: %w", client.ErrConflict, err)
	}
	if err != nil {
		return err
	}
	room.release = release
	room.reserved = time.Now()
	return room.admission(ctx)
}

// stagedIn returns what a transaction has staged in the queue, whose configuration it reads the first time.
func (e *Enqueuer) stagedIn(tx *client.Tx) (*staged, error) {
	all, name := client.TxLocal[stagedQueues](tx), e.store.Client.Prefix()
	if s := (*all)[name]; s != nil {
		return s, nil
	}
	q, err := e.store.Ensure(tx.Context())
	if err != nil {
		return nil, err
	}
	if *all == nil {
		*all = make(stagedQueues)
	}
	s := &staged{queue: q, holders: make(map[string]string)}
	(*all)[name] = s
	return s, nil
}

// refuseTaken returns ErrDuplicate if a unique key of the job is taken, in the store or in the transaction. It returns
// a conflict instead if the caller's reads are outdated: the write that took the key may have changed them.
func (e *Enqueuer) refuseTaken(tx *client.Tx, s *staged, job *Job) error {
	for _, key := range job.UniqueKeys() {
		if holder := s.holders[key]; holder != "" {
			return e.duplicate([]string{holder})
		}
		kv, err := s.queue.Windows().Holder(tx.Context(), key)
		if err != nil {
			return err
		}
		if kv.Key == "" {
			continue
		}
		if err := tx.CheckReads(); err != nil {
			return err
		}
		// The caller may rely on the key's job to see its writes. If that job ends first, another must be enqueued.
		switch {
		case kv.Lease != 0:
		case space.IsDraining(tx.Context()):
			s.holders[key] = string(kv.Value)
			e.stageSuccessor(tx, s, job, key)
		default:
			tx.If(client.Exists(key))
		}
		return e.duplicate([]string{string(kv.Value)})
	}
	return nil
}

// stageSuccessor has the commit enqueue a job that was refused as a duplicate, if its key is free by then. A handler that
// was run again instead would enqueue it too, and one that is slower than the key's jobs might never commit.
func (e *Enqueuer) stageSuccessor(tx *client.Tx, s *staged, job *Job, key string) {
	taken := []client.Compare{client.Exists(key)}
	tx.StageLate(1+len(job.UniqueKeys()), func(ctx context.Context, round int) ([]client.Compare, []client.Op, error) {
		if round == 0 {
			return taken, nil, nil
		}
		if err := e.Check(ctx, job); err != nil {
			return nil, nil, err
		}
		d, err := draft(e.store, job, s.queue, rand.IntN(store.ShardsMax))
		if err != nil {
			return nil, nil, err
		}
		conditions, ops, err := e.build(ctx, s, job, *d, round)
		if errors.Is(err, ErrDuplicate) {
			return taken, nil, nil
		}
		return conditions, ops, err
	})
}

// build returns the conditions and operations of a staged job, for one round of the commit.
func (e *Enqueuer) build(ctx context.Context, s *staged, job *Job, d schema.Draft, round int) ([]client.Compare, []client.Op, error) {
	if round > s.round {
		q, err := e.store.Ensure(ctx)
		if err != nil {
			return nil, nil, err
		}
		s.queue = q
		s.round = round
	}
	job.setTimes(&d)
	if round > 0 {
		if err := e.redraft(ctx, s.queue, job, &d); err != nil {
			return nil, nil, err
		}
	}
	if err := leaseWindow(ctx, s.queue, job, &d); err != nil {
		return nil, nil, err
	}
	conditions, ops := d.Put()
	conditions = append(conditions, schema.ModIs(schema.ConfigKey, s.queue.Mod))
	return store.Compares(conditions), store.Ops(ops), nil
}

// redraft fits a draft to the queue as it is now. The job's ID names its place in a lane. If it cannot have that, it is
// stored like a redriven job: due now, which keeps the order of its group.
func (e *Enqueuer) redraft(ctx context.Context, q *store.Queue, job *Job, d *schema.Draft) error {
	if job.Priority >= q.Lanes { // the queue was created again
		return job.Check(q.Lanes)
	}
	holders, err := holdersOf(ctx, q, job)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(holders, isTaken) { // the caller must learn of the duplicate
		return fmt.Errorf("%w: %w", client.ErrConflict, e.duplicate(holders))
	}
	drafted := d.Shard
	switch {
	case job.Group != "":
		d.Shard = q.Home(job.Group)
	case !q.Current(drafted):
		d.Shard = q.First + drafted%q.Shards
	}
	if d.Shard != drafted && q.Current(drafted) { // its ID would lead to the wrong shard
		return fmt.Errorf("%w: queue %q was created again with other shards", client.ErrConflict, e.store.Name)
	}
	if d.Due > 0 {
		return nil
	}
	mark, err := e.store.Latest().Get(ctx, schema.MarkKey(d.Shard, job.Priority))
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	if _, _, record, _ := schema.ParseJobID(d.Item.Job); d.Shard != drafted || string(mark.Value) >= record {
		d.Due = time.Now().UnixMilli()
	}
	return nil
}
