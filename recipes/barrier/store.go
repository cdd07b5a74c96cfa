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

// keys are the names of a barrier's keys. A counter's value is its version: each write adds one.
type keys struct {
	record   string
	all      string // prefix of all that follow
	members  string // prefix; a leased key for each member
	arrivals string // prefix; a leased key for each member that has arrived in this phase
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

		joined: counters + "came", left: counters + "left", withdrawn: counters + "withdrawn", gaveUp: counters + "gaveup",
	}
}

// txn starts a transaction for the session's cluster: a restored or re-created one uses the same revisions again.
func (sw *sharedWatch) txn() *client.Txn { return sw.client.Txn().InEpoch(sw.epoch) }

// detail is what a read returns besides the record and the counts.
type detail uint8

const (
	countsOnly   detail = iota // costs the same for any number of members
	withRoster                 // view.roster and view.earlierRuns
	withFinished               // view.finishedGone
)

// read reads the barrier in one transaction, and so at one revision.
func (sw *sharedWatch) read(ctx context.Context, d detail) (view, error) {
	ops := append([]client.Op{client.OpGet(sw.keys.record)}, sw.counts()...)
	details := len(ops)
	switch d {
	case withRoster:
		ops = append(ops, client.OpGet(sw.gathering(), client.Prefix(),
			client.Ascending(client.ByCreateRevision), client.Limit(sw.id.terms.Parties)))
	case withFinished:
		ops = append(ops, listKeys(sw.keys.finished), listKeys(sw.keys.members))
	case countsOnly:
	}
	var res *client.TxnResult
	err := retry.Do(ctx, func() (err error) {
		res, err = sw.txn().Then(ops...).Commit(ctx)
		return err
	})
	if err != nil {
		return view{}, err
	}
	v := view{at: res.Revision}
	if kvs := res.Results[0].Get.KVs; len(kvs) > 0 {
		if v.rec, err = recordOf(sw.name, kvs[0]); err != nil {
			return view{}, err
		}
		v.rev = kvs[0].ModRevision
	}
	sw.count(&v, res.Results[1:])
	if v.rec != nil && v.rec.Acting != nil {
		if err := sw.checkActor(ctx, &v); err != nil {
			return view{}, err
		}
	}
	switch {
	case v.rec == nil:
	case d == withRoster:
		kvs := res.Results[details].Get.KVs
		v.countEarlierRuns(kvs, sw.gathering()) // it matters only if all members have arrived
		if v.earlierRuns > 0 && v.rec.Trip.Departed > 0 && v.present < v.need() {
			log := reporter.For(sw.client, sw.name).Log
			log.Warn("barrier had shrunk, and needs more parties again because all its members are new", "present", v.present, "needed", v.need())
		}
		v.roster = kvs[:min(len(kvs), int(v.need()))]
	case d == withFinished:
		v.finishedGone = int64(len(sw.withoutMember(sw.keys.finished, res.Results[details].Get, res.Results[details+1].Get)))
	}
	sw.learn(v)
	return v, nil
}

func listKeys(prefix string) client.Op {
	return client.OpGet(prefix, client.Prefix(), client.KeysOnly())
}

// withoutMember returns the ids of the listed keys, which have the prefix, that have no key among members.
func (sw *sharedWatch) withoutMember(prefix string, listed, members *client.GetResult) (ids []string) {
	present := make(map[string]bool, len(members.KVs))
	for _, kv := range members.KVs {
		present[strings.TrimPrefix(kv.Key, sw.keys.members)] = true
	}
	for _, kv := range listed.KVs {
		if id := strings.TrimPrefix(kv.Key, prefix); !present[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// counts returns the reads whose results count takes.
func (sw *sharedWatch) counts() []client.Op {
	return []client.Op{
		client.OpGet(sw.keys.counters, client.Prefix()),
		client.OpGet(sw.keys.members, client.Prefix(), client.CountOnly()),
		client.OpGet(sw.keys.arrivals, client.Prefix(), client.CountOnly()),
	}
}

// count fills in the numbers of a view whose record is known.
func (sw *sharedWatch) count(v *view, results []client.OpResult) {
	v.setCounters(sw.keys, results[0].Get.KVs)
	v.present, v.arrived = results[1].Get.Count, results[2].Get.Count
	if sw.id.terms.Recipe == double && v.rec != nil && !v.rec.inside() {
		v.arrived = v.present
	}
}

// gathering returns the prefix of the keys from which a roster is made. Joining a double barrier is the arrival, so it has
// no separate key.
func (sw *sharedWatch) gathering() string {
	if sw.id.terms.Recipe == double {
		return sw.keys.members
	}
	return sw.keys.arrivals
}

// checkActor reads whether the member that runs the action is gone. A member never returns, so that stays true.
func (sw *sharedWatch) checkActor(ctx context.Context, v *view) error {
	return retry.Do(ctx, func() error {
		res, err := sw.client.Get(ctx, sw.keys.members+v.rec.Acting.By, client.CountOnly())
		v.actorGone = err == nil && res.Count == 0
		return err
	})
}

// logNoSpace warns if a write is repeated because the store or the prefix is full.
func (sw *sharedWatch) logNoSpace(err error) {
	if errors.Is(err, client.ErrNoSpace) {
		reporter.For(sw.client, sw.name).Warn("barrier waits for space", err)
	}
}

// deleteOrphan deletes an arrival whose member's key was deleted by hand, and reports whether there was one. It would be
// counted in place of a member that has not arrived.
func (sw *sharedWatch) deleteOrphan(ctx context.Context) (found bool, err error) {
	res, err := sw.txn().Then(listKeys(sw.keys.members), listKeys(sw.keys.arrivals)).Commit(ctx)
	if err != nil {
		return false, err
	}
	orphans := sw.withoutMember(sw.keys.arrivals, res.Results[1].Get, res.Results[0].Get)
	if len(orphans) == 0 {
		return false, nil
	}
	// Writing a counter invalidates every view that has counted the arrival: see complete.
	key := sw.keys.arrivals + orphans[0]
	_, err = sw.txn().If(client.Exists(key)).Then(client.OpDelete(key), client.OpPut(sw.keys.gaveUp, []byte(orphans[0]))).Commit(ctx)
	return true, err
}

// decide changes the record, if it is still that of the view and the further conditions hold.
func (sw *sharedWatch) decide(ctx context.Context, v *view, next *record, more []client.Compare, ops ...client.Op) (done bool, err error) {
	res, err := sw.txn().
		If(append(more, client.ModRevision(sw.keys.record).Equal(v.rev))...).
		Then(append(ops, client.OpPut(sw.keys.record, next.encode()))...).
		Commit(ctx)
	if err != nil || !res.Succeeded {
		return false, err
	}
	if v.rev == 0 {
		next.created = res.Revision
	}
	sw.learn(view{rec: next, rev: res.Revision, at: res.Revision})
	return true, nil
}

// restart starts a new phase, provided that there are still no members.
func (sw *sharedWatch) restart(ctx context.Context, v *view) (done bool, err error) {
	return sw.decide(ctx, v, v.fresh(sw.id.terms),
		[]client.Compare{client.Missing(sw.keys.members, client.Prefix())},
		client.OpDelete(sw.keys.all, client.Prefix()))
}

// advance ends a phase in which all have arrived.
func (sw *sharedWatch) advance(ctx context.Context, v *view) (done bool, err error) {
	t := v.trip(sw.gathering())
	return sw.decide(ctx, v, v.next(t), sw.complete(v), sw.cleanup(v))
}

// cleanup deletes what a phase leaves behind.
func (sw *sharedWatch) cleanup(v *view) client.Op {
	if v.rec.inside() || v.present == 0 {
		return client.OpDelete(sw.keys.all, client.Prefix())
	}
	return client.OpDelete(sw.keys.arrivals, client.Prefix())
}

// complete returns the conditions under which the members that a view has counted are still together. The caller also
// compares the record.
//
// A transaction has at most 128 conditions, and none can count keys. The view was read linearizably at one revision R, at
// which all members were present. Three things can happen between R and the trip:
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
func (sw *sharedWatch) complete(v *view) []client.Compare {
	out := []client.Compare{client.ModRevision(sw.keys.counters, client.Prefix()).Less(v.at + 1)}
	if len(v.roster) <= comparesMax {
		for _, kv := range v.roster {
			out = append(out, client.CreateRevision(kv.Key).Equal(kv.CreateRevision))
		}
	}
	return out
}

// reset breaks the current phase and starts the next without members. These are two writes, so that the members learn
// that the barrier is broken before their keys are deleted.
func (sw *sharedWatch) reset(ctx context.Context) error {
	var target *record // the record that the last attempt was to change
	written := false
	err := retry.Do(ctx, func() error {
		for {
			v, err := sw.read(ctx, countsOnly)
			if err != nil || v.rec == nil || target != nil && v.rec.abandons(target) {
				return err
			}
			next, ops := v.fresh(v.rec.terms), []client.Op{client.OpDelete(sw.keys.all, client.Prefix())}
			target = v.rec
			if target.Broken == nil || target.Broken.Reason != reasonReset {
				breaking := *target
				breaking.Broken, breaking.Acting = &broken{Reason: reasonReset}, nil
				next, ops = &breaking, nil
			}
			done, err := sw.decide(ctx, &v, next, nil, ops...)
			if err != nil || done && next.Broken == nil {
				return err
			}
			if done {
				target, written = next, true
			}
		}
	})
	if written {
		return markUncertain(err)
	}
	return err
}
