package scheduler

import (
	"cmp"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file reads the items of a shard's lines (invariant 19). The feed reads a line like the delayed items, in the order of
// its keys, but only a few items ahead. The pages of several lines share a request.

const (
	linePageFirst   = 8 // the most unclaimed items of a line's first page; each further page has twice as many
	linePageMin     = 2 // items of a page, however many lines there are
	linePagesAhead  = 4 // ordinary pages that all lines of a shard get together
	lineRequestsMax = 4 // requests for the pages of a shard's lines that are in flight
	longLinePages   = 8 // ordinary pages of keys, beyond which a line is read in stretches

	// The length of a stretch begins at stretchFirst. It shrinks after a page whose range had too many keys, and grows
	// after one that was not full. Beyond stretchMax the line no longer counts as long.
	stretchFirst, stretchMax   = 16, 1 << 32
	stretchShrink, stretchGrow = 4, 16
)

// stretch is the part of a long line that its next page covers, in revisions or ms. A server counts all keys of a range,
// so without it each new owner of a shard would cost the server the whole backlog.
type stretch struct {
	within       string // the prefix that the position follows in a key: the line's, or that and a due time of too many items
	from, length int64
}

// position returns the revision or due time by which the stretch measures a key, or 0 for a key that is not within it.
func (st stretch) position(key string) int64 {
	if !strings.HasPrefix(key, st.within) {
		return 0
	}
	if schema.LineOf(st.within) == st.within {
		return schema.LinePosition(key)
	}
	return schema.SeedOf(key)
}

// lineShare returns how many items of one line are read at once, at most.
func (f *feed) lineShare() int64 {
	limit := f.env.readAhead.pageLimit()
	lines := int64(max(1, len(f.lanes.lines.byPrefix)))
	return min(limit, max(linePageMin, linePagesAhead*limit/lines))
}

// itemSizeOf estimates the bytes of a line's items. Tenants' payloads can differ by any factor.
func (f *feed) itemSizeOf(l *lane) int64 {
	return cmp.Or(l.line.itemSize, f.env.readAhead.itemSize, pageBytes/pageFirst)
}

// pageSizeOf returns how many items a line's next page has. The first also has the tenant's claimed items, with which a
// line begins.
func (f *feed) pageSizeOf(l *lane) int64 {
	size := min(l.line.page, f.lineShare())
	if l.unopened() {
		size += int64(f.backlog.running[schema.TenantOf(l.pager.prefix)])
	}
	return max(1, min(size, f.env.readAhead.pageLimit(), pageBytes/f.itemSizeOf(l)))
}

// unopened reports whether no item of a line was read, and the line may have some.
func (l *lane) unopened() bool { return l.pager.horizon == l.pager.prefix }

// limitLine follows an item that the watch has reported. If the line has enough waiters, later items are left for a page.
func (f *feed) limitLine(l *lane) {
	f.lanes.lines.watched++
	enough := int64(l.waiters) > 2*f.lineShare() || l.held > 2*pageBytes
	if enough && l.pager.horizon == end {
		l.pager.horizon = l.highest
		f.lanes.lines.touch(l)
	}
}

// needsPage reports whether a line is unopened or runs low. One with a waiter that is not due has nothing earlier to read.
func (f *feed) needsPage(l *lane) bool {
	switch {
	case l.reading || l.pager.horizon == end:
		return false
	case l.unopened():
		return true
	}
	return l.line.timers == 0 && int64(l.claimable) <= (f.pageSizeOf(l)+2)/4
}

// readLines goes on with the search, and then reads the pages that lines need.
func (f *feed) readLines() {
	ls := &f.lanes.lines
	if ls.searches > 0 {
		f.searchLines()
		return
	}
	for len(ls.changed) > 0 && ls.requests < lineRequestsMax {
		if reads := f.nextLinePages(); len(reads) > 0 {
			f.sendLinePages(reads)
		}
	}
}

// nextLinePages takes lines that have changed, until their pages fill a request.
func (f *feed) nextLinePages() (reads []pageRead) {
	ls := &f.lanes.lines
	var bytes int64
	for len(ls.changed) > 0 && len(reads) < readsMax && bytes < pageBytes {
		l := ls.changed[0]
		ls.changed = ls.changed[1:]
		l.line.queued = false
		if !f.needsPage(l) {
			continue
		}
		r := f.nextPage(l, f.pageSizeOf(l))
		if st, long := f.stretches[l.pager.prefix]; long {
			from := max(st.from, st.position(l.pager.horizon))
			r.op.End = st.within + schema.Bound(from+st.length)
		}
		reads = append(reads, r)
		bytes += r.op.Limit * f.itemSizeOf(l)
	}
	return reads
}

func (f *feed) sendLinePages(reads []pageRead) {
	ls := &f.lanes.lines
	ls.requests++
	var ops []schema.Op
	for _, r := range reads {
		ls.reading = append(ls.reading, r.lane)
		ops = append(ops, r.op)
	}
	f.read(ops, func(resp *schema.Response) {
		ls.requests--
		for i, r := range reads {
			r.lane.reading = false
			if !r.lane.overflow {
				f.advanceLine(r, resp.Results[i])
				f.addPage(r, resp.Results[i].KVs)
			}
			ls.touch(r.lane)
		}
		ls.reading = slices.DeleteFunc(ls.reading, func(l *lane) bool { return !l.reading })
	})
}

// advanceLine moves a line's horizon past a page, and chooses the next page's size and stretch.
func (f *feed) advanceLine(r pageRead, page schema.Result) {
	l, p := r.lane.line, &r.lane.pager
	wasUnopened := r.lane.unopened()
	p.advance(r.op, page.KVs)
	p.window = "" // the stretch takes its place
	if wasUnopened && !r.lane.unopened() {
		f.lanes.lines.unopened--
	}
	if len(page.KVs) > 0 {
		l.itemSize = averageSize(page.KVs)
	}
	full := int64(len(page.KVs)) >= r.op.Limit
	if full {
		l.page = max(linePageFirst, 2*min(l.page, r.op.Limit))
	}
	f.advanceStretch(p, full, page.Count)
}

// advanceStretch chooses a line's next stretch, after a page whose range had so many keys.
func (f *feed) advanceStretch(p *pager, full bool, keys int64) {
	st, long := f.stretches[p.prefix]
	tooMany := full && keys > longLinePages*f.env.readAhead.pageLimit()
	switch {
	case tooMany && !long:
		st = stretch{within: p.prefix, length: stretchFirst}
	case !long:
		return
	case tooMany && st.length == 1: // one due time has too many items, and they are sorted by revision
		st.within = strings.TrimSuffix(p.horizon, schema.Record(p.horizon))
	case tooMany:
		st.length = max(1, st.length/stretchShrink)
	case !full:
		st.length *= stretchGrow
	}
	if st.length > stretchMax {
		delete(f.stretches, p.prefix)
		return
	}
	if full {
		st.from = cmp.Or(st.position(p.horizon), st.from)
	}
	f.stretches[p.prefix] = st
}

func averageSize(kvs []schema.KV) int64 {
	bytes := 0
	for _, kv := range kvs {
		bytes += len(kv.Value) + itemOverhead
	}
	return int64(bytes / len(kvs))
}
