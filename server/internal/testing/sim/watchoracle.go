package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// watcher is what a client knows of one watch on one stream.
type watcher struct {
	request   watch.Request
	id        int64
	created   bool
	next      int64 // responses have covered every revision below it
	lastEvent int64 // the revision of the last event received

	idleTo   int64 // the log has no event for it from next up to here
	quiet    bool  // it has received no event since the last tick
	tickedAt int64 // the revision of a tick that it is owed a report for; 0 for none
}

func newWatcher(r watch.Request) *watcher { return &watcher{request: r, next: r.Start, quiet: true} }

// String describes the watcher for a violation.
func (w *watcher) String() string {
	return fmt.Sprintf("watcher %d of %q from %d (now at %d)", w.id, w.request.Range, w.request.Start, w.next)
}

// wants applies etcd's rules for ranges and filters.
func (w *watcher) wants(v *state.Version) bool {
	switch r := w.request; {
	case v.Deleted() && r.NoDelete, !v.Deleted() && r.NoPut:
		return false
	case r.Range.End == "":
		return v.Key == r.Range.Start
	default:
		return v.Key >= r.Range.Start && (r.Range.End == allKeys.End || v.Key < r.Range.End)
	}
}

// watchOracle compares the responses of one stream with the log.
type watchOracle struct {
	s        *sim
	n        *member
	watchers []*watcher // including those whose creation is only requested

	progressFloor int64 // the member's revision at the last progress request
	progressOwed  bool
	completeAt    int64 // the revision at which nothing was missing; 0 after a new request
	compactBefore int64 // the member's compact revision when the present step began
	closing       bool  // progress reports come from Stream.ReportDelivered
}

func (o *watchOracle) violate(format string, args ...any) {
	o.s.violate("watch", "a stream of member %d %s", o.n.id, fmt.Sprintf(format, args...))
}

// active returns the watchers that the member has created. Requests are handled in order, so those come first.
func (o *watchOracle) active() []*watcher {
	if i := slices.IndexFunc(o.watchers, func(w *watcher) bool { return !w.created }); i >= 0 {
		return o.watchers[:i]
	}
	return o.watchers
}

func (o *watchOracle) indexOf(id int64) int {
	return slices.IndexFunc(o.active(), func(w *watcher) bool { return w.id == id })
}

// watcher returns the watcher that a response names.
func (o *watchOracle) watcher(id int64) *watcher {
	i := o.indexOf(id)
	if i < 0 {
		o.violate("responds to watcher %d, which does not exist", id)
	}
	return o.watchers[i]
}

// remove forgets a watcher. A progress request that has waited for its start may go on waiting; etcd drops such a request.
func (o *watchOracle) remove(w *watcher) {
	o.watchers = slices.DeleteFunc(o.watchers, func(other *watcher) bool { return other == w })
	if len(o.active()) == 0 || w.created && o.startsInFuture(w) {
		o.progressOwed = false
	}
}

// created checks the result of Stream.Create.
func (o *watchOracle) created(w *watcher, id, revision int64, err error) {
	switch want := o.refusalOf(w.request); {
	case !errors.Is(err, want):
		o.violate("returns %v, not %v, for the creation of %v", err, want, w)
	case err != nil:
		o.remove(w)
		return
	case o.indexOf(id) >= 0, w.request.ID != 0 && id != w.request.ID:
		o.violate("assigns the id %d to a watcher that requested %d", id, w.request.ID)
	case revision != o.n.mach.Revision():
		o.violate("creates a watcher at revision %d, but has applied %d", revision, o.n.mach.Revision())
	}
	w.id = id
	w.created = true
	if w.next == 0 {
		w.next = revision + 1
	}
	o.completeAt = 0
}

func (o *watchOracle) refusalOf(r watch.Request) error {
	switch {
	case r.Range.Start == r.Range.End && r.Range != allKeys:
		return watch.ErrEmptyRange
	case r.ID != 0 && o.indexOf(r.ID) >= 0:
		return watch.ErrDuplicateID
	case len(o.active()) >= streamWatchersMax:
		return watch.ErrTooManyWatchers
	default:
		return nil
	}
}

// startsInFuture reports a watcher that, as in etcd, holds back progress reports.
func (o *watchOracle) startsInFuture(w *watcher) bool { return w.request.Start > o.n.mach.Revision() }

func (o *watchOracle) progressRequested() {
	o.progressFloor = o.n.mach.Revision()
	o.progressOwed = len(o.active()) > 0
	o.completeAt = 0
}

// ticked notes which watchers are owed a periodic report, unless the member applies more before the next step.
func (o *watchOracle) ticked() {
	for _, w := range o.active() {
		if w.request.Progress && w.quiet && !o.startsInFuture(w) {
			w.tickedAt = o.completeAt
		}
		w.quiet = true
	}
	o.completeAt = 0
}

// undelivered returns the events of the log, up to a revision, that the watcher wants and has not received.
func (o *watchOracle) undelivered(w *watcher, upTo int64) (versions []*state.Version) {
	events, from := o.s.oracle.events, max(w.next, w.idleTo+1)
	first := sort.Search(len(events), func(i int) bool { return events[i].Version.Mod >= from })
	for _, e := range events[first:] {
		if e.Version.Mod > upTo {
			break
		}
		if w.wants(e.Version) {
			versions = append(versions, e.Version)
		}
	}
	return versions
}

// advance checks that a response has exactly the undelivered events up to its revision. So events are ordered, unique and
// complete, no revision is split, and no progress report passes an event.
func (o *watchOracle) advance(w *watcher, revision int64, events []*mvccpb.Event) {
	if revision < max(w.next-1, w.request.Start) || revision > o.n.mach.Revision() {
		o.violate("reports revision %d to %v, and has applied %d", revision, w, o.n.mach.Revision())
	}
	want := o.undelivered(w, revision)
	for i, v := range want {
		if i >= len(events) {
			o.violate("reports revision %d to %v without %q %s", revision, w, v.Key, show(v))
		}
		if e := events[i]; !sameKeyValue(e.GetKv(), v) || (e.GetType() == mvccpb.Event_DELETE) != v.Deleted() {
			o.violate("sends {%v} to %v, whose next event is %q %s", e, w, v.Key, show(v))
		}
		o.checkPrevious(w, v, events[i].GetPrevKv())
		w.lastEvent = v.Mod
	}
	if len(events) > len(want) {
		o.violate("sends {%v} to %v, which has no further event up to %d", events[len(want)], w, revision)
	}
	w.next = revision + 1
}

// checkPrevious checks an event's previous version, which is missing once its revision is compacted. A compaction
// during the step allows both.
func (o *watchOracle) checkPrevious(w *watcher, v *state.Version, got *mvccpb.KeyValue) {
	var want *state.Version
	required := v.Mod > o.n.mach.CompactRevision()
	allowed := v.Mod > o.compactBefore
	if w.request.PrevKV && (required || allowed && got != nil) {
		want = o.s.oracle.at(v.Key, v.Mod-1)
	}
	if !sameKeyValue(got, want) {
		o.violate("sends %v the previous version {%v} of %q at %d, not %s", w, got, v.Key, v.Mod, show(want))
	}
}

func (o *watchOracle) checkEvents(w *watcher, b *watch.Batch, events []*mvccpb.Event) {
	awaited := ""
	if w.request.NoPut && w.request.Range.End == "" {
		awaited = w.request.Range.Start
	}
	if len(events) == 0 || b.Fragment != w.request.Fragment || b.Awaited != awaited {
		o.violate("sends %v a batch of %d events, with Fragment %v and Awaited %q", w, len(events), b.Fragment, b.Awaited)
	}
	o.advance(w, b.Revision, events)
	w.quiet = false
	o.s.counts.Watched += len(events)
}

func (o *watchOracle) checkStreamProgress(revision int64) {
	if revision < o.progressFloor {
		o.violate("reports progress %d for a request at revision %d", revision, o.progressFloor)
	}
	for _, w := range o.active() {
		o.advance(w, revision, nil)
	}
	o.progressOwed = false
	o.s.counts.ProgressReports++
}

func (o *watchOracle) checkWatcherProgress(w *watcher, revision int64) {
	switch {
	case o.closing && revision == w.lastEvent:
		o.violate("ends by reporting to %v the revision of its last event", w)
	case !o.closing && !w.request.Progress:
		o.violate("reports progress to %v, which did not request it", w)
	}
	o.advance(w, revision, nil)
	w.tickedAt = 0
	o.s.counts.ProgressReports++
}

// checkCompacted allows the end of a watcher only if it needs a revision that is compacted.
func (o *watchOracle) checkCompacted(w *watcher, revision int64) {
	if revision <= w.next || revision > o.n.mach.CompactRevision() {
		o.violate("ends %v as compacted at %d, and its compact revision is %d", w, revision, o.n.mach.CompactRevision())
	}
	o.remove(w)
	o.s.counts.WatchesCompacted++
}

// checkComplete requires that an idle stream has sent everything that the member has applied, and each report that is due.
func (o *watchOracle) checkComplete() {
	revision := o.n.mach.Revision()
	if o.completeAt == revision {
		return
	}
	for _, w := range o.active() {
		if missing := o.undelivered(w, revision); len(missing) > 0 {
			o.violate("is idle, but has not sent %q %s to %v", missing[0].Key, show(missing[0]), w)
		}
		if w.tickedAt == revision {
			o.violate("is idle, but has not sent the periodic report to %v", w)
		}
		w.idleTo = revision
	}
	if o.progressOwed && !slices.ContainsFunc(o.active(), o.startsInFuture) {
		o.violate("is idle, but has not responded to the progress request at revision %d", o.progressFloor)
	}
	o.completeAt = revision
}

func sameKeyValue(kv *mvccpb.KeyValue, v *state.Version) bool {
	if kv == nil || v == nil {
		return kv == nil && v == nil
	}
	return string(kv.Key) == v.Key && bytes.Equal(kv.Value, v.Value) && kv.ModRevision == v.Mod &&
		kv.CreateRevision == v.Create() && kv.Version == v.Count() && kv.Lease == v.Lease()
}
