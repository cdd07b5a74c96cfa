package scheduler

import (
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	oldPollEvery = 500     // ms between two rounds for one old shard
	oldKeysPerMs = 10      // keys that a worker reads from old shards, after its first scan of each
	oldRoundsMax = 4       // rounds in flight
	oldGroupsMax = 1 << 16 // groups that a worker remembers of one span, besides those that wait
)

// oldShards finds out which groups still have jobs in the shards from before a Reshard (invariant 5).
//
// A group has one home shard in each span. When a job of the group waits in a newer span, that home is scanned for the
// newest item of each group. A handler can outlast its item, after a cancellation or the late copy of a transaction, so
// the scan then reads the workers' journals. Later rounds only check that what was found is unchanged, and else scan again.
//
// A group that a scan has not found stays absent: nothing is added to an old shard, a retry moves an item only forward,
// and a group's job in an old shard starts only if its item exists after the claim. A dead worker's journal holds a
// group until the shard's owner has adopted it.
type oldShards struct {
	clock     *clock
	fleet     *fleet
	readAhead *readAhead
	out       *outbox

	spans     []schema.Span // oldest first
	scans     map[int]*groupScan
	rounds    int      // in flight
	paidUntil int64    // when the reads so far are within oldKeysPerMs; see clock.elapsed
	recheck   []string // groups for which hold may have a new result
}

// groupScan is what is known of the groups in one old shard.
type groupScan struct {
	shard     int
	groupsMax int
	newest    map[string]schema.Compare // by group: that its newest item exists, or else that a journal with it is unchanged; zero if absent
	complete  bool                      // a group that newest lacks is absent too
	waiting   map[string]bool           // groups that were held since the last round
	inFlight  bool
	notBefore int64 // see clock.elapsed
}

func (o *oldShards) configure(spans []schema.Span) {
	o.spans = spans
	for _, n := range slices.Sorted(maps.Keys(o.scans)) {
		if !o.has(n) {
			o.wakeGroups(o.scans[n])
			delete(o.scans, n)
		}
	}
}

// has reports whether a shard is old.
func (o *oldShards) has(shard int) bool {
	return slices.ContainsFunc(o.spans, func(span schema.Span) bool { return span.Contains(shard) })
}

// isOld reports whether a newer shard may have later jobs of this shard's groups.
func (s *Shard) isOld() bool { return s.retired || s.env.oldShards.has(s.number) }

// hold reports whether a span that is older than the shard's may have jobs of the group. If so, the group appears in
// recheck after the next round.
func (o *oldShards) hold(shard int, group string) bool {
	for _, span := range o.spans {
		if span.Contains(shard) {
			break
		}
		home := span.Home(group)
		if o.scans[home] == nil {
			o.scans[home] = &groupScan{shard: home, groupsMax: oldGroupsMax / span.Shards, waiting: make(map[string]bool)}
		}
		scan := o.scans[home]
		if newest, known := scan.newest[group]; newest.Key != "" || !known && !scan.complete {
			scan.waiting[group] = true
			return true
		}
	}
	return false
}

// step starts the rounds that are due.
func (o *oldShards) step(wake *alarm) {
	if len(o.scans) == 0 {
		return
	}
	for _, n := range slices.Sorted(maps.Keys(o.scans)) {
		switch scan := o.scans[n]; {
		case scan.inFlight || len(scan.waiting) == 0 || o.rounds >= oldRoundsMax:
		case scan.notBefore > o.clock.elapsed:
			wake.in(scan.notBefore - o.clock.elapsed)
		default:
			scan.inFlight, o.rounds = true, o.rounds+1
			o.check(scan, slices.Sorted(maps.Keys(scan.waiting)))
		}
	}
}

// check scans the shard, unless what holds each of the groups is unchanged.
func (o *oldShards) check(scan *groupScan, groups []string) {
	var t schema.Txn
	for _, group := range groups[:min(len(groups), readsMax)] {
		if t.If = append(t.If, scan.newest[group]); scan.newest[group].Key == "" {
			o.scan(scan)
			return
		}
	}
	o.out.send(&Request{Txn: t, ReadOnly: true, done: func(resp *schema.Response) {
		switch rest := groups[len(t.If):]; {
		case !resp.Succeeded:
			o.scan(scan)
		case len(rest) > 0:
			o.check(scan, rest)
		default:
			o.endRound(scan, len(scan.waiting))
		}
	}})
}

// scan reads the whole shard. It records the groups that wait, and others as far as they fit.
func (o *oldShards) scan(scan *groupScan) {
	newest, complete, keys := make(map[string]schema.Compare), true, 0
	for group := range scan.waiting {
		newest[group] = schema.Compare{}
	}
	p := pager{prefix: schema.ItemsOf(scan.shard), horizon: schema.ItemsOf(scan.shard)}
	var op schema.Op
	var onPage func(*schema.Response)
	readPage := func() {
		op = p.next(o.readAhead.pageSize())
		o.out.read(onPage, op)
	}
	onPage = func(resp *schema.Response) {
		for _, kv := range resp.Results[0].KVs {
			o.readAhead.measure(kv)
			keys++
			group := decode(kv).Group
			switch last, known := newest[group]; {
			case group == "":
			case !known && len(newest) >= scan.groupsMax:
				complete = false
			case kv.Create >= last.Rev:
				newest[group] = schema.CreateIs(kv.Key, kv.Create)
			}
		}
		if p.advance(op, resp.Results[0].KVs); p.horizon != end {
			readPage()
			return
		}
		o.out.read(func(resp *schema.Response) {
			o.addClaimed(newest, resp.Results[0].KVs)
			scan.newest, scan.complete = newest, complete
			o.endRound(scan, keys)
		}, schema.GetAll(schema.JournalsOf(scan.shard)))
	}
	readPage()
}

// addClaimed adds the groups that have no item, but may have a running job.
func (o *oldShards) addClaimed(newest map[string]schema.Compare, journals []schema.KV) {
	for _, kv := range journals {
		if o.fleet.keepsEnded[schema.Record(kv.Key)] {
			continue
		}
		for _, group := range schema.ClaimedGroups(kv) {
			if newest[group].Key == "" {
				newest[group] = schema.ModIs(kv.Key, kv.Mod)
			}
		}
	}
}

func (o *oldShards) endRound(scan *groupScan, keys int) {
	o.paidUntil = max(o.paidUntil, o.clock.elapsed) + int64(keys/oldKeysPerMs)
	scan.inFlight, scan.notBefore, o.rounds = false, max(o.paidUntil, o.clock.elapsed+oldPollEvery), o.rounds-1
	o.wakeGroups(scan)
}

func (o *oldShards) wakeGroups(scan *groupScan) {
	o.recheck = append(o.recheck, slices.Sorted(maps.Keys(scan.waiting))...)
	clear(scan.waiting)
}
