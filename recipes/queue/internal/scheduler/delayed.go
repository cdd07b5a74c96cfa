package scheduler

import (
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// indexMin is the size up to which a groupIndex is never rebuilt.
const indexMin = 4096

// DelayedGroups remembers which delayed items of one incarnation of a queue have a group. The zero value knows nothing.
// One Scheduler at a time may use it, and a later one saves the reads of the earlier ones.
//
// Delayed items are not stored in commit order, so any of them may precede a job of its group (invariant 5). A shard's
// first owner in a process scans them all, and later owners only those that were created since. A feed then reads just
// the items of the groups that have a job to run.
type DelayedGroups struct {
	shards map[int]*groupIndex
}

func (d *DelayedGroups) index(shard int) *groupIndex {
	if d.shards == nil {
		d.shards = make(map[int]*groupIndex)
	}
	if d.shards[shard] == nil {
		d.shards[shard] = &groupIndex{}
	}
	return d.shards[shard]
}

// groupIndex lists every delayed item of a shard that has a group, a key after from, and was created up to through. It
// may list others, and items that are gone.
type groupIndex struct {
	from    string
	through int64
	groupOf map[string]string           // by key
	items   map[string]map[string]int64 // by group and key: the create revision
	sizeMax int                         // beyond which it is rebuilt, which drops the items that are gone
}

func (x *groupIndex) add(kv schema.KV) {
	group := decode(kv).Group
	if group == "" || kv.Key <= x.from {
		return
	}
	if x.items[group] == nil {
		x.items[group] = make(map[string]int64)
	}
	x.items[group][kv.Key] = kv.Create
	x.groupOf[kv.Key] = group
}

// remove drops an item that was missing at a revision.
func (x *groupIndex) remove(key string, rev int64) {
	group, ok := x.groupOf[key]
	if !ok || x.items[group][key] > rev {
		return
	}
	delete(x.groupOf, key)
	delete(x.items[group], key)
	if len(x.items[group]) == 0 {
		delete(x.items, group)
	}
}

// delayedScan brings a shard's index up to date, and keeps it so while the feed lasts.
type delayedScan struct {
	index   *groupIndex
	pager   pager
	created int64 // it reads the items that were created after this revision
	reading bool
}

func (s *delayedScan) current() bool { return s != nil && s.pager.horizon == end }

// beginScan starts to update the index.
func (f *feed) beginScan() {
	x := f.env.delayed.index(f.backlog.shard)
	if x.through == 0 || len(x.groupOf) > x.sizeMax {
		*x = groupIndex{
			from:    schema.DueKey(f.backlog.shard, f.env.clock.now, ""),
			groupOf: make(map[string]string), items: make(map[string]map[string]int64),
		}
	}
	f.scan = &delayedScan{index: x, created: x.through, pager: pager{prefix: f.lanes.due.pager.prefix, horizon: x.from}}
}

// readScanPage reads on, unless the index is up to date.
func (f *feed) readScanPage() {
	scan := f.scan
	if scan.reading || scan.current() {
		return
	}
	scan.reading = true
	op := scan.pager.next(f.env.readAhead.pageSize())
	op.CreatedAfter = scan.created
	f.env.out.read(func(resp *schema.Response) {
		if f.scan != scan { // the feed was reset
			return
		}
		scan.reading = false
		scan.pager.advance(op, resp.Results[0].KVs)
		for _, kv := range resp.Results[0].KVs {
			f.env.readAhead.measure(kv)
			scan.index.add(kv)
		}
		if scan.current() && scan.created == 0 {
			scan.index.sizeMax = max(indexMin, 2*len(scan.index.groupOf))
		}
		f.advanceIndex()
		f.backlog.refreshUnordered()
	}, op)
}

// advanceIndex records that the index has what the watch has reported.
func (f *feed) advanceIndex() {
	if !f.scan.current() {
		return
	}
	x := f.scan.index
	x.through = max(x.through, f.watched)
	if len(x.groupOf) > x.sizeMax {
		f.scan = nil // the next group that waits rebuilds it
	}
}

// unreadBefore returns the delayed items of a waiter's group that may precede it, and that the backlog may lack. known is
// false if that cannot be told yet.
func (f *feed) unreadBefore(w *waiter) (keys []string, known bool) {
	horizon := f.lanes.due.pager.horizon
	if horizon == end {
		return nil, true
	}
	if !f.scan.current() || horizon < f.scan.index.from {
		return nil, false
	}
	for key, create := range f.scan.index.items[w.Group] {
		if create <= w.Create && key > horizon && !f.skip.has(key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys, true
}

// readDelayedGroups reads what the groups that wait need to know about the delayed items. reread makes one a waiter,
// and nothing is claimed until then.
func (f *feed) readDelayedGroups(reread func(key string)) {
	due := f.lanes.due
	if len(f.backlog.unordered) == 0 || due.pager.horizon == end || due.reading && f.scan == nil {
		return
	}
	if f.scan == nil {
		f.beginScan()
	}
	f.readScanPage()
	if due.pager.horizon < f.scan.index.from {
		f.readPage(due)
	}
	for _, group := range slices.Sorted(maps.Keys(f.backlog.unordered)) {
		keys, _ := f.unreadBefore(f.backlog.groups[group][0])
		for _, key := range keys {
			f.skip.add(key)
			reread(key)
		}
		if len(keys) > 0 {
			f.backlog.refresh(group)
		}
	}
}
