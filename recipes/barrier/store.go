package barrier

import (
	"context"
	"errors"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// comparesMax is how many member keys a trip compares one by one. A transaction has at most 128 conditions by default.
const comparesMax = 100

// The reasons of a broken phase, except those of a failed action or member.
const (
	reasonLost    = "a member was lost"
	reasonReset   = "the barrier was reset"
	reasonDeleted = "its state was deleted"
)

// store reads and writes one barrier in the cluster. Its fields never change, so it has no lock, and any goroutine may
// call it. It does not know the members of this process, which write their own keys with txn and counts.
// "How a phase works" in record.go describes the whole protocol.
//
// A change of the record has three steps:
//
//  1. read returns a view: the record and the counts at one revision.
//  2. The caller chooses a write, usually by view.step.
//  3. That write (advance, writeRollCall, claim, endAction, breakPhase, restart, resetCounters) calls decide, a
//     compare-and-swap.
//
// Invariants:
//
//  1. A write of step 3 applies only if the record is still that of the view, so at most one applies for each record.
//     The others change nothing, and return false without an error. The caller then reads again.
//  2. A phase is completed only if no member has joined or left since the view; see complete for the death of one among
//     more than comparesMax. A restart applies only while there is no member key, and claim and endAction only while
//     the acting member has its key.
//  3. A transaction from txn is refused once the client's epoch has changed, as after a restore.
//  4. onRecord gets the result of each successful read, and of each decide that has applied, before that call returns.
//     It gets nothing for a write whose response was lost.
//  5. read, memberKeys and reset repeat a request that gets no response, until ctx ends. The other writes make one
//     attempt, and may have applied if they return client.ErrUncertain.
type store struct {
	client *client.Client
	name   string // without the client's namespace
	keys   keys
	terms  terms  // of this process; the record may have others
	epoch  uint64 // of the client; the session ends with it

	// onRecord runs on the caller's goroutine, so its calls can be concurrent and out of order.
	onRecord func(view)
	// known returns a record that this process has, which read need not fetch again; see tracker.current.
	known func() (view, <-chan struct{})
}

func newStore(c *client.Client, name string, t terms, records *tracker) *store {
	return &store{client: c, name: name, keys: keysOf(name), terms: t, epoch: c.Epoch(), onRecord: records.learn, known: records.current}
}

// keys are the names of a barrier's keys. A counter's value is its version: each write adds one.
type keys struct {
	record   string
	all      string // prefix of all that follow
	members  string // prefix; a leased key for each member
	arrivals string // prefix; a leased key for each member that has arrived in this phase, or responded to its roll call
	finished string // prefix; a key without a lease for each member that has finished inside a double barrier that breaks
	counters string // prefix of all that follow

	joined    string // counts members
	left      string // counts those that left in order or withdrew
	withdrawn string // counts those that withdrew, if terms.countsWithdrawals
	gaveUp    string // written by every other removal, so that each one changes a counter
}

func keysOf(name string) keys {
	counters := name + layout.BarrierCountersDir
	return keys{
		record:   name + layout.BarrierSuffix,
		all:      name + layout.BarrierDir,
		members:  name + layout.BarrierMembersDir,
		arrivals: name + layout.BarrierArrivalsDir,
		finished: name + layout.BarrierFinishedDir,
		counters: counters,

		joined:    counters + "came",
		left:      counters + "left",
		withdrawn: counters + "withdrawn",
		gaveUp:    counters + "gaveup",
	}
}

// txn starts a transaction for the session's cluster: a restored or re-created one uses the same revisions again.
func (s *store) txn() *client.Txn { return s.client.Txn().InEpoch(s.epoch) }

// detail is what a read returns besides the record and the counts.
type detail uint8

const (
	countsOnly   detail = iota // costs the same for any number of members
	withRoster                 // view.roster and view.earlierRuns
	withFinished               // view.finishedGone
)

// read reads the barrier in one transaction, and so at one revision. The record lists the members of the last trip, and each
// departure causes a read, so it is fetched only if its mod revision is not that of the known one.
func (s *store) read(ctx context.Context, d detail) (view, error) {
	known, _ := s.known()
	ops := s.counts()
	details := 1 + len(ops) // the record comes first
	switch d {
	case withRoster:
		ops = append(ops, client.OpGet(s.gathering(), client.Prefix(),
			client.Ascending(client.ByCreateRevision), client.Limit(s.terms.Parties)))
	case withFinished:
		ops = append(ops, listKeys(s.keys.finished), listKeys(s.keys.members))
	case countsOnly:
	}
	var res *client.TxnResult
	err := retry.Do(ctx, func() (err error) {
		res, err = s.txn().
			If(client.ModRevision(s.keys.record).Equal(known.rev)).
			Then(client.OpGet(s.keys.record, client.CountOnly())).Then(ops...).
			Else(client.OpGet(s.keys.record)).Else(ops...).
			Commit(ctx)
		return err
	})
	if err != nil {
		return view{}, err
	}
	v := view{at: res.Revision}
	if res.Succeeded {
		v.rec, v.rev = known.rec, known.rev
	} else if kvs := res.Results[0].Get.KVs; len(kvs) > 0 {
		v.rec, err = recordOf(s.name, kvs[0])
		if err != nil {
			return view{}, err
		}
		v.rev = kvs[0].ModRevision
	}
	s.count(&v, res.Results[1:])
	if v.rec != nil && v.rec.actor() != "" {
		if err := s.checkActor(ctx, &v); err != nil {
			return view{}, err
		}
	}
	switch {
	case v.rec == nil:
	case d == withRoster:
		kvs := res.Results[details].Get.KVs
		v.countEarlierRuns(kvs, s.gathering()) // it matters only if all members have arrived
		if v.earlierRuns > 0 && v.rec.Trip.Departed > 0 && v.present < v.need() {
			log := reporter.For(s.client, s.name).Log
			log.Warn("barrier had shrunk, and needs more parties again because all its members are new", "present", v.present, "needed", v.need())
		}
		v.roster = kvs[:min(len(kvs), int(v.need()))]
	case d == withFinished:
		v.finishedGone = int64(len(s.withoutMember(s.keys.finished, res.Results[details].Get, res.Results[details+1].Get)))
	}
	s.onRecord(v)
	return v, nil
}

func listKeys(prefix string) client.Op {
	return client.OpGet(prefix, client.Prefix(), client.KeysOnly())
}

// withoutMember returns the ids of the listed keys, which have the prefix, that have no key among members.
func (s *store) withoutMember(prefix string, listed, members *client.GetResult) (ids []string) {
	present := make(map[string]bool, len(members.KVs))
	for _, kv := range members.KVs {
		present[strings.TrimPrefix(kv.Key, s.keys.members)] = true
	}
	for _, kv := range listed.KVs {
		if id := strings.TrimPrefix(kv.Key, prefix); !present[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// counts returns the reads whose results count takes.
func (s *store) counts() []client.Op {
	return []client.Op{
		client.OpGet(s.keys.counters, client.Prefix()),
		client.OpGet(s.keys.members, client.Prefix(), client.CountOnly()),
		client.OpGet(s.keys.arrivals, client.Prefix(), client.CountOnly()),
	}
}

// count fills in the numbers of a view whose record is known.
func (s *store) count(v *view, results []client.OpResult) {
	v.setCounters(s.keys, results[0].Get.KVs)
	v.present = results[1].Get.Count
	v.arrived = results[2].Get.Count
	if s.terms.Recipe == double && v.rec != nil && !v.rec.inside() {
		v.responded = v.arrived
		v.arrived = v.present
	}
}

// gathering returns the prefix of the keys from which a roster is made. Joining a double barrier is the arrival, so it
// has no separate key.
func (s *store) gathering() string {
	if s.terms.Recipe == double {
		return s.keys.members
	}
	return s.keys.arrivals
}

// checkActor reads whether the record's actor is gone. A member never returns, so that stays true.
func (s *store) checkActor(ctx context.Context, v *view) error {
	return retry.Do(ctx, func() error {
		res, err := s.client.Get(ctx, s.keys.members+v.rec.actor(), client.CountOnly())
		v.actorGone = err == nil && res.Count == 0
		return err
	})
}

// memberKeys returns the set of member keys that belong to the lease, and the revision of that read.
func (s *store) memberKeys(ctx context.Context, lease client.LeaseID) (map[string]bool, client.Revision, error) {
	prefix := s.keys.members + layout.NumberedPrefix(int64(lease))
	var res *client.GetResult
	err := retry.Do(ctx, func() (err error) {
		res, err = s.client.Get(ctx, prefix, client.Prefix(), client.KeysOnly())
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	exists := make(map[string]bool, len(res.KVs))
	for _, kv := range res.KVs {
		exists[kv.Key] = true
	}
	return exists, res.Revision, nil
}

const waitsForSpace = "barrier waits for space"

// logNoSpace warns if a write is repeated because the store or the prefix is full.
func (s *store) logNoSpace(err error) {
	if errors.Is(err, client.ErrNoSpace) {
		reporter.For(s.client, s.name).WarnEssential(waitsForSpace, err)
	}
}

// logNoSpaceGuarded is logNoSpace for the goroutines of the shared watch; see report.Subject.Guarded.
func (s *store) logNoSpaceGuarded(err error) {
	if errors.Is(err, client.ErrNoSpace) {
		reporter.For(s.client, s.name).Guarded().WarnEssential(waitsForSpace, err)
	}
}

// deleteOrphan deletes an arrival whose member's key was deleted by hand, and reports whether there was one. It would
// be counted in place of a member that has not arrived.
func (s *store) deleteOrphan(ctx context.Context) (found bool, err error) {
	res, err := s.txn().Then(listKeys(s.keys.members), listKeys(s.keys.arrivals)).Commit(ctx)
	if err != nil {
		return false, err
	}
	orphans := s.withoutMember(s.keys.arrivals, res.Results[1].Get, res.Results[0].Get)
	if len(orphans) == 0 {
		return false, nil
	}
	// Writing a counter invalidates every view that has counted the arrival: see complete.
	key := s.keys.arrivals + orphans[0]
	_, err = s.txn().If(client.Exists(key)).Then(client.OpDelete(key), client.OpPut(s.keys.gaveUp, []byte(orphans[0]))).Commit(ctx)
	return true, err
}

// decide changes the record, if it is still that of the view and the further conditions hold.
func (s *store) decide(ctx context.Context, v *view, next *record, more []client.Compare, ops ...client.Op) (done bool, err error) {
	res, err := s.txn().
		If(append(more, client.ModRevision(s.keys.record).Equal(v.rev))...).
		Then(append(ops, client.OpPut(s.keys.record, next.encode()))...).
		Commit(ctx)
	if err != nil || !res.Succeeded {
		return false, err
	}
	if v.rev == 0 {
		next.created = res.Revision
	}
	s.onRecord(view{rec: next, rev: res.Revision, at: res.Revision})
	return true, nil
}

// restart starts a new phase, provided that there are still no members.
func (s *store) restart(ctx context.Context, v *view) (done bool, err error) {
	return s.decide(ctx, v, v.fresh(s.terms),
		[]client.Compare{client.Missing(s.keys.members, client.Prefix())},
		client.OpDelete(s.keys.all, client.Prefix()))
}

// advance ends a phase in which all have arrived.
func (s *store) advance(ctx context.Context, v *view) (done bool, err error) {
	t := v.trip(s.gathering())
	return s.decide(ctx, v, v.next(t), s.complete(v), s.cleanup(v))
}

// breakPhase breaks the phase because a member was lost.
func (s *store) breakPhase(ctx context.Context, v *view) (done bool, err error) {
	next := *v.rec
	next.Broken = &broken{Reason: reasonLost}
	return s.decide(ctx, v, &next, nil)
}

// resetCounters deletes all keys but the record, and keeps the phase.
func (s *store) resetCounters(ctx context.Context, v *view) (done bool, err error) {
	next := *v.rec // written again, so that steps that rest on the old counters fail
	return s.decide(ctx, v, &next, s.complete(v), client.OpDelete(s.keys.all, client.Prefix()))
}

// actionTrip returns the trip whose action is due: that of an earlier claim, or else that of the view's roster.
func (s *store) actionTrip(v *view) trip {
	if v.rec.Acting != nil {
		return v.rec.Acting.trip
	}
	return *v.trip(s.gathering())
}

// claim records which member runs the action. The first claim completes the phase; a later one only replaces the actor.
func (s *store) claim(ctx context.Context, v *view, a *acting, actorExists client.Compare) (done bool, err error) {
	var conditions []client.Compare
	if v.rec.Acting == nil {
		conditions = s.complete(v)
	}
	next := *v.rec
	next.Acting = a
	return s.decide(ctx, v, &next, append(conditions, actorExists))
}

// endAction writes the record that follows an action, and deletes the arrivals.
func (s *store) endAction(ctx context.Context, v *view, next *record, actorExists client.Compare) (done bool, err error) {
	return s.decide(ctx, v, next, []client.Compare{actorExists}, client.OpDelete(s.keys.arrivals, client.Prefix()))
}

// cleanup deletes what a phase leaves behind.
func (s *store) cleanup(v *view) client.Op {
	if v.rec.inside() || v.present == 0 {
		return client.OpDelete(s.keys.all, client.Prefix())
	}
	return client.OpDelete(s.keys.arrivals, client.Prefix())
}

// complete returns the conditions under which the members that a view has counted are still together. The caller also
// compares the record.
//
// A transaction has at most 128 conditions, and none can count keys. The view was read linearizably at one revision R,
// at which all members were present. Three things can happen between R and the trip:
//
//   - A member joins. That writes the counter of joins.
//   - A member leaves, withdraws or gives up. The transaction that deletes its keys writes a counter too.
//   - A member dies, and its lease deletes its keys. That writes nothing.
//
// One condition, that no counter was written after R, rules out the first two. So a trip lists no member that has been
// removed, and no generation has too many. A member that dies was present at R with all others, which is what a barrier
// promises. The others learn of its loss as if it had died just after the trip.
//
// Up to comparesMax members, their keys are compared as well, so the trip fails if one has died.
func (s *store) complete(v *view) []client.Compare {
	out := []client.Compare{client.ModRevision(s.keys.counters, client.Prefix()).Less(v.at + 1)}
	if len(v.roster) <= comparesMax {
		for _, kv := range v.roster {
			out = append(out, client.CreateRevision(kv.Key).Equal(kv.CreateRevision))
		}
	}
	return out
}

// reset breaks the current phase and starts the next without members. These are two writes, so that the members learn
// that the barrier is broken before their keys are deleted.
func (s *store) reset(ctx context.Context) error {
	var target *record // the record that the last attempt was to change
	written := false
	err := retry.Do(ctx, func() error {
		for {
			v, err := s.read(ctx, countsOnly)
			if err != nil || v.rec == nil {
				return err
			}
			if target != nil && v.rec.abandons(target) {
				return nil
			}
			next := v.fresh(v.rec.terms)
			ops := []client.Op{client.OpDelete(s.keys.all, client.Prefix())}
			target = v.rec
			if target.Broken == nil || target.Broken.Reason != reasonReset {
				breaking := *target
				breaking.Broken = &broken{Reason: reasonReset}
				breaking.Acting = nil
				next = &breaking
				ops = nil
			}
			done, err := s.decide(ctx, &v, next, nil, ops...)
			if err != nil {
				return err
			}
			if done && next.Broken == nil {
				return nil
			}
			if done {
				target = next
				written = true
			}
		}
	})
	if written {
		return markUncertain(err)
	}
	return err
}
