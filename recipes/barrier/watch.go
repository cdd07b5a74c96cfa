package barrier

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// watchLinger is how long a shared watch outlives its last user, so that the next generation can use it again.
const watchLinger = 10 * time.Second

// watchID identifies a shared watch: the barrier's name with the client's namespace, and its members' session and terms.
type watchID struct {
	session *client.Session
	name    string
	terms   terms
}

// watches has the shared watches of this process. All barrier values of one name use the same one, so a process with many
// members gets each event once.
var watches = struct {
	mu  sync.Mutex // protects all, and the refs and idle of each watch
	all map[watchID]*sharedWatch
}{all: make(map[watchID]*sharedWatch)}

// sharedWatch is what the members of one session know of a barrier. It watches the record, which has every decision, and
// the deletion of member keys, after which a step may be due. It does not watch arrivals: the transaction of each arrival
// reads the counts, and the last member completes the phase. So a phase costs each process one event.
type sharedWatch struct {
	id      watchID
	client  *client.Client
	session *client.Session
	name    string // without the client's namespace
	keys    keys
	epoch   uint64 // of the client; the session ends with it

	ctx   context.Context // ends with the session, or when the watch is closed
	end   context.CancelCauseFunc
	ready chan struct{} // closed when the record has been read once, or cannot be read

	unsettled chan struct{} // capacity 1: a step may be due, and no caller is taking it

	// Joiners take turns, so that their cost does not grow with their number.
	admitting chan struct{} // capacity 1: held in admit
	joining   chan struct{} // capacity: the parties; held in joiner.run. Nil for a phaser
	crowded   atomic.Bool   // the goroutine in admit waits for a free slot

	refs int         // protected by watches.mu, as are the next two
	idle *time.Timer // closes the watch
	stop func() bool // unregisters from the session's context

	mu        sync.Mutex // protects what follows, and the state of each member
	latest    view       // the newest record from a response or an event; only rec, rev and at are set
	seen      view       // the newest record that the members were given; likewise
	members   map[string]*member
	changed   chan struct{} // closed and replaced when the record changes or a member key is deleted
	actionRun *actionRun    // the latest in this process
	roster    roster        // of the trip that a member asked for last
}

// openWatch returns the barrier's shared watch, which the caller must release. It waits until the watch is ready.
func openWatch(ctx context.Context, c *client.Client, s *client.Session, name string, t terms) (*sharedWatch, error) {
	id := watchID{session: s, name: c.Prefix() + name, terms: t}
	watches.mu.Lock()
	sw := watches.all[id]
	if sw == nil {
		sw = newWatch(c, id, name)
		watches.all[id] = sw
		if err := sw.spawn(sw.follow); err != nil {
			sw.end(err)
			sw.open()
		}
	}
	sw.refs++
	if sw.idle != nil {
		sw.idle.Stop()
	}
	watches.mu.Unlock()
	select {
	case <-sw.ready:
		if sw.ctx.Err() == nil {
			return sw, nil
		}
		sw.release()
		return nil, context.Cause(sw.ctx)
	case <-ctx.Done():
		sw.release()
		return nil, retry.GaveUp(ctx, c)
	}
}

func newWatch(c *client.Client, id watchID, name string) *sharedWatch {
	sw := &sharedWatch{
		id: id, client: c, session: id.session, name: name, keys: keysOf(name), epoch: c.Epoch(),
		ready: make(chan struct{}), changed: make(chan struct{}), members: make(map[string]*member),
		admitting: make(chan struct{}, 1), unsettled: make(chan struct{}, 1),
	}
	if id.terms.Parties > 0 {
		sw.joining = make(chan struct{}, id.terms.Parties)
	}
	sw.ctx, sw.end = context.WithCancelCause(context.Background())
	sw.stop = context.AfterFunc(sw.session.Context(), func() {
		sw.fail(sw.lost(sw.session.Err()))
	})
	return sw
}

// bind returns a context that ends with ctx or with the watch.
func (sw *sharedWatch) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(sw.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// retain adds a user to a watch that has one.
func (sw *sharedWatch) retain() *sharedWatch {
	watches.mu.Lock()
	defer watches.mu.Unlock()
	sw.refs++
	return sw
}

// release removes a user. The watch is closed when it has had none for watchLinger.
func (sw *sharedWatch) release() {
	watches.mu.Lock()
	defer watches.mu.Unlock()
	sw.refs--
	if sw.refs > 0 {
		return
	}
	sw.idle = time.AfterFunc(watchLinger, func() {
		watches.mu.Lock()
		unused := sw.refs == 0
		if unused {
			sw.forgetLocked()
		}
		watches.mu.Unlock()
		if unused {
			sw.fail(context.Canceled)
		}
	})
}

// spawn runs f on a goroutine that the session's client waits for when it is closed. f must return when the session ends.
// If that client is closed already, spawn returns the loss of the members and does not call f.
func (sw *sharedWatch) spawn(f func()) error {
	if err := sw.session.Client().Go(func(context.Context) { f() }); err != nil {
		return sw.lost(cmp.Or(sw.session.Err(), err))
	}
	return nil
}

// fail closes the watch, and ends its members with the reason.
func (sw *sharedWatch) fail(reason error) {
	watches.mu.Lock()
	sw.forgetLocked()
	watches.mu.Unlock()
	sw.end(reason)
	sw.mu.Lock()
	defer sw.mu.Unlock()
	for _, m := range sw.members {
		m.applyLocked(watchFailed{reason})
	}
	sw.announceLocked()
}

// forgetLocked removes the watch from the table, so that the next caller opens another.
func (sw *sharedWatch) forgetLocked() {
	if watches.all[sw.id] == sw {
		delete(watches.all, sw.id)
	}
	sw.stop()
	if sw.idle != nil {
		sw.idle.Stop()
	}
}

// announceLocked wakes all that wait for a change.
func (sw *sharedWatch) announceLocked() {
	close(sw.changed)
	sw.changed = make(chan struct{})
}

// current returns the newest known record, and a channel that is closed when the record changes or a member key is deleted.
func (sw *sharedWatch) current() (view, <-chan struct{}) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return sw.latest, sw.changed
}

// learn remembers a record from a response. Members get records only from the watch, which skips none.
func (sw *sharedWatch) learn(v view) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if v.at > sw.latest.at {
		sw.latest = view{rec: v.rec, rev: v.rev, at: v.at}
	}
}

// follow watches the record until the shared watch is closed.
func (sw *sharedWatch) follow() {
	var workers sync.WaitGroup
	defer workers.Wait()
	workers.Go(sw.settleOnRequest)
	var v view
	conf := follow.Config{Key: sw.keys.record, Read: func(ctx context.Context) (_ *client.GetResult, err error) {
		v, err = sw.read(ctx, countsOnly)
		return &client.GetResult{Revision: v.at}, err
	}}
	begin := sync.OnceFunc(func() {
		// Take the steps that are due first, so that a new member is not told of losses from before its time.
		sw.settle(&v)
		sw.open()
		at := v.at
		workers.Go(func() { sw.followMembers(at) })
	})
	for u, err := range follow.Held(sw.ctx, sw.client, conf, nil) {
		if err == nil {
			err = sw.observeAll(u.Events)
		}
		if err != nil {
			sw.refuse(err)
			return
		}
		if u.Reset {
			sw.observe(v.rec, v.rev, v.at)
			begin()
		}
	}
}

// refuse closes the watch after a permanent error.
func (sw *sharedWatch) refuse(err error) {
	if ended := sw.session.Err(); ended != nil {
		sw.fail(sw.lost(ended))
	} else if sw.ctx.Err() == nil {
		sw.fail(fmt.Errorf("barrier %q: %w", sw.name, err))
	}
	sw.open()
}

// open releases the callers that wait in openWatch.
func (sw *sharedWatch) open() {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	select {
	case <-sw.ready:
	default:
		close(sw.ready)
	}
}

// observeAll tells the members of each change of the record, in order.
func (sw *sharedWatch) observeAll(events []client.Event) (err error) {
	for _, ev := range events {
		rec := (*record)(nil)
		if ev.Type == client.EventPut {
			if rec, err = recordOf(sw.name, ev.KV); err != nil {
				return err
			}
		}
		sw.observe(rec, ev.KV.ModRevision, ev.KV.ModRevision)
	}
	return nil
}

// observe tells the members of a change of the record at rev, which was seen at the
// revision at; rec is nil when there is none.
func (sw *sharedWatch) observe(rec *record, rev, at client.Revision) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if rec == nil {
		rev = 0
	}
	if at > sw.latest.at {
		sw.latest = view{rec: rec, rev: rev, at: at}
	}
	sw.seen = view{rec: rec, rev: rev, at: at}
	if sw.actionRun != nil && sw.actionRun.rev != rev && sw.actionRun.rev < at { // this may be from before the action began
		sw.actionRun.end(ErrBroken)
	}
	for _, m := range sw.members {
		m.applyLocked(recordSeen{sw.seen})
	}
	sw.announceLocked()
}

// followMembers watches the deletions of member keys after a revision, and takes the steps that they call for.
func (sw *sharedWatch) followMembers(rev client.Revision) {
	checked := false
	conf := follow.Config{
		Key: sw.keys.members, Range: client.Prefix(), Watch: []client.WatchOption{client.WithoutPuts()},
		Read: func(context.Context) (*client.GetResult, error) {
			at, err := sw.checkMembers()
			checked = true
			return &client.GetResult{Revision: at}, err
		},
	}
	for u, err := range follow.Held(sw.ctx, sw.client, conf, &client.GetResult{Revision: rev}) {
		switch {
		case err != nil:
			sw.refuse(err)
		case u.Reset && checked, len(u.Events) > 0 && sw.membersDeleted(u.Events):
			sw.settle(nil)
		}
	}
}

// membersDeleted tells the members whose keys were deleted, and reports whether a step may be due. None is if the deletions
// are part of the transaction that ended a phase. The two watches can report that transaction in either order.
func (sw *sharedWatch) membersDeleted(events []client.Event) (due bool) {
	var phaseEnd client.Revision
	var lost []*member
	sw.mu.Lock()
	for _, ev := range events {
		m := sw.members[strings.TrimPrefix(ev.KV.Key, sw.keys.members)]
		switch {
		case m == nil:
		case m.state.exit == finished:
			phaseEnd = ev.KV.ModRevision
		default:
			lost = append(lost, m)
		}
	}
	sw.announceLocked()
	seen := sw.seen.rev
	sw.mu.Unlock()
	if len(lost) > 0 {
		reason := sw.deletionReason(events)
		sw.tell(lost, keyDeleted{reason})
	}
	return slices.ContainsFunc(events, func(ev client.Event) bool {
		return ev.KV.ModRevision != phaseEnd && ev.KV.ModRevision != seen
	})
}

// deletionReason returns why member keys were deleted unexpectedly: by a reset, if the record's last change deleted them,
// and otherwise by hand or with their lease.
func (sw *sharedWatch) deletionReason(events []client.Event) error {
	v, err := sw.read(sw.ctx, countsOnly)
	if err == nil && v.rec != nil && v.rec.Phase > 0 {
		for _, ev := range events {
			if ev.KV.ModRevision == v.rev {
				return &BrokenError{Name: sw.name, Generation: generationOf(v.rec.Recipe, v.rec.Phase-1), Reason: reasonReset}
			}
		}
	}
	sw.session.Doubt() // so that the next call gets a new session if the lease is gone
	return sw.deleted()
}

// tell gives members an event about their keys, and detaches those whose keys are gone.
func (sw *sharedWatch) tell(members []*member, e event) {
	var gone []*member
	sw.mu.Lock()
	for _, m := range members {
		m.applyLocked(e)
		if m.state.keyGone {
			gone = append(gone, m)
		}
	}
	sw.announceLocked()
	sw.mu.Unlock()
	for _, m := range gone {
		m.detach()
	}
}

// checkMembers reads which member keys of this session exist, and returns the revision of that read. It replaces events
// that were compacted, so it must find the deletion of every key that was created up to that revision. It therefore lists
// the members after the response has arrived: one that joined during the request may be in the events that were missed.
func (sw *sharedWatch) checkMembers() (client.Revision, error) {
	ours := sw.keys.members + layout.NumberedPrefix(int64(sw.session.ID()))
	var res *client.GetResult
	err := retry.Do(sw.ctx, func() (err error) {
		res, err = sw.client.Get(sw.ctx, ours, client.Prefix(), client.KeysOnly())
		return err
	})
	if err != nil {
		return 0, err
	}
	exists := make(map[string]bool, len(res.KVs))
	for _, kv := range res.KVs {
		exists[kv.Key] = true
	}
	var missing []*member
	sw.mu.Lock()
	for _, m := range sw.members {
		if !exists[m.key] {
			missing = append(missing, m)
		}
	}
	sw.mu.Unlock()
	sw.tell(missing, keyMissing{at: res.Revision, reason: sw.deleted()})
	return res.Revision, nil
}

// deleted is the loss of a member whose key is gone.
func (sw *sharedWatch) deleted() error { return sw.lost(ErrDeleted) }

// lost returns the error of a member that is lost now.
func (sw *sharedWatch) lost(reason error) error {
	return &LostError{Name: sw.name, Reason: reason, At: time.Now()}
}
