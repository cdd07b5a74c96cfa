package pubsub

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

const (
	// A member is busy when messages have waited for busyTicks ticks while all its
	// handlers were running and none returned.
	memberTick = 250 * time.Millisecond
	busyTicks  = 4
)

// member is one Run in one session. Its fields are owned by the goroutine of run.
type member struct {
	group   *group
	session *client.Session
	epoch   uint64
	conf    runConfig
	id      string
	seen    roster
	load    load
	workers map[int]*worker
	given   map[int]client.Revision // tokens of claims that are given back or lost
	ended   chan *worker
}

func newMember(g *group, s *client.Session, epoch uint64, conf runConfig) *member {
	return &member{
		group: g, session: s, epoch: epoch, conf: conf, id: uuid.NewString(),
		workers: make(map[int]*worker), given: make(map[int]client.Revision), ended: make(chan *worker),
	}
}

// run works until ctx or the session ends, or something fails.
func (m *member) run(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(m.session.Context(), func() { cancel(m.session.Err()) })
	rosters := make(chan roster)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		cancel(m.observe(ctx, rosters))
	}()
	defer func() {
		stop()
		cancel(err)
		<-watched
		m.leave()
	}()
	tick := time.NewTicker(memberTick)
	defer tick.Stop()
	for {
		joined := false
		select {
		case r := <-rosters:
			joined = slices.ContainsFunc(r.members, func(id string) bool { return !slices.Contains(m.seen.members, id) })
			m.seen = r
		case w := <-m.ended:
			if m.gone(w); fatal(w.err) {
				return w.err
			}
		case <-tick.C:
			m.announce(ctx, m.load.tick(m.conf.slots))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		m.reconcile(ctx, joined)
	}
}

// fatal reports whether a worker's error ends the member. After any other, the
// partition is started again.
func fatal(err error) bool {
	if errors.Is(err, client.ErrClusterChanged) || errors.Is(err, errRejoin) {
		return true
	}
	return err != nil && !client.IsTransient(err) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, ErrLost) && !errors.Is(err, errMoved) && !errors.Is(err, errAbandoned)
}

// reconcile starts and releases workers so that the member owns what it should.
// Only a member that joins may interrupt handlers; a partition that should move for
// another reason does so when that interrupts none.
func (m *member) reconcile(ctx context.Context, joined bool) {
	r := m.seen
	for p, id := range r.assign(m.group.topic.partitions) {
		w, o, mine := m.workers[p], r.owners[p], id == m.id
		if w == nil {
			switch {
			case mine && o.member == "":
				w = m.start(ctx, p, 0)
			case o.member == m.id && o.token != m.given[p]:
				w = m.start(ctx, p, o.token)
			default:
				continue
			}
		}
		if r.moved > w.moved {
			w.moved = r.moved
			notify(w.check)
		}
		if !mine {
			w.release(r.hashed || joined && !r.busy[m.id])
		}
	}
}

func (m *member) start(ctx context.Context, p int, token client.Revision) *worker {
	w := newWorker(ctx, m, p, token)
	m.workers[p] = w
	go func() {
		w.err = w.run()
		m.ended <- w
	}()
	return w
}

// gone notes that a worker has ended. The roster may still list its claim.
func (m *member) gone(w *worker) {
	delete(m.workers, w.partition)
	if w.given {
		m.given[w.partition] = w.token
	}
}

// announce publishes whether the member is busy, if the roster says otherwise. The
// next tick makes up for a failure.
func (m *member) announce(ctx context.Context, busy bool) {
	if listed, ok := m.seen.busy[m.id]; !ok || listed == busy {
		return
	}
	key, value := m.group.keys.member(m.id), memberInfo{Process: process(), Busy: busy}.encode()
	_, _ = m.group.topic.client.Txn().If(client.Exists(key)).
		Then(client.OpPut(key, value, client.WithLease(m.session.ID()))).Commit(ctx)
}

// leave withdraws the member first, so that each partition moves as soon as its
// handlers have returned. Then it waits for the workers, whose context has ended,
// and deletes the claims that they could not.
func (m *member) leave() {
	t, keys := m.group.topic, m.group.keys
	withdrawn := cleanUp(t.client, m.session, client.OpDelete(keys.member(m.id)))
	for len(m.workers) > 0 {
		m.gone(<-m.ended)
	}
	var ops []client.Op
	for p := range t.partitions {
		mine := client.Value(keys.owner(p)).Equal([]byte(m.id))
		ops = append(ops, client.OpTxn([]client.Compare{mine}, []client.Op{client.OpDelete(keys.owner(p))}, nil))
	}
	cleanUp(t.client, m.session, ops...)()
	withdrawn()
}

// errRejoin: the group, or the member's key, was deleted.
var errRejoin = errors.New("membership was deleted")

// observe joins the group and sends the roster after each change. It always ends
// with an error.
func (m *member) observe(ctx context.Context, out chan<- roster) error {
	t, keys := m.group.topic, m.group.keys
	err := t.persist(ctx, m.epoch, func() error {
		_, err := t.client.Put(ctx, keys.member(m.id), memberInfo{Process: process()}.encode(), client.WithLease(m.session.ID()))
		return err
	})
	if err != nil {
		return err
	}
	first, end := keys.live()
	kvs := make(map[string]client.KV)
	for u, err := range follow.Changes(ctx, t.client, follow.Config{Key: first, Range: client.Range(end)}) {
		if err != nil {
			return err
		}
		apply(kvs, u)
		r := keys.roster(kvs)
		if !slices.Contains(r.members, m.id) {
			break
		}
		select {
		case out <- r:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return errRejoin
}

// apply brings a copy of keys up to date.
func apply(kvs map[string]client.KV, u follow.Update) {
	if u.Reset {
		clear(kvs)
	}
	for _, kv := range u.KVs {
		kvs[kv.Key] = kv
	}
	for _, ev := range u.Events {
		if kvs[ev.KV.Key] = ev.KV; ev.Type == client.EventDelete {
			delete(kvs, ev.KV.Key)
		}
	}
}
