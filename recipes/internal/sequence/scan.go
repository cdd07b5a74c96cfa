package sequence

import (
	"cmp"
	"math"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// pageEntriesMax and pageBytes bound what is asked for at once, over all lanes:
	// the second by what entries have weighed so far.
	pageEntriesMax = 1024
	pageBytes      = 1 << 20
	// entryBytesFirst is the size that entries are assumed to have until some were read.
	entryBytesFirst = pageBytes / 4
	// A page spans no more than a window of seeds, as a server may count all keys
	// of the range that it is given, whatever the limit. The first window is this
	// wide; an empty one is followed by one of twice the width, and a full one by
	// one as wide as what it had.
	windowFirst = 1024
	// A lane that had nothing is read beyond the window, each time this many times as far, until a page of it is full.
	// So idle lanes take few reads, however narrow a busy lane makes the windows.
	reachGrowth = 4
)

// settledEnd is when there is nothing more to come.
const settledEnd = client.Revision(math.MaxInt64)

// window is what to read of one lane next: ids from First up to and without End.
type window struct {
	lane  int
	first string
	end   string
	limit int64
}

// scan walks over the lanes of a log at one revision, in windows of seeds that
// all lanes are through before the next one begins. It does not read by itself: it
// says what to read and is told what there was. It is pure.
type scan struct {
	last  client.Revision   // the revision that is read: all seeds are below it
	next  []string          // by lane: the first id that was not seen
	reach []client.Revision // by lane: how far beyond the window it is read
	end   client.Revision   // of the window, exclusive; seeds
	span  client.Revision   // width of the next window
	found int               // entries in the window so far
	full  int64             // the limit of the last page
	bytes int               // estimated size of an entry
}

func newScan(lanes int, from string, revision client.Revision) *scan {
	s := &scan{last: revision, next: make([]string, lanes), reach: make([]client.Revision, lanes), span: windowFirst, bytes: entryBytesFirst}
	for i := range s.next {
		s.next[i] = from
	}
	s.end = seedOf(from) + s.span
	return s
}

// done says that all lanes were seen up to the revision.
func (s *scan) done() bool { return len(s.next) == 0 || s.settled() == settledEnd }

// windows returns what to read next: a page for each lane that is not through the
// window.
func (s *scan) windows() []window {
	end := Bound(s.end)
	var out []window
	for lane, first := range s.next {
		if first < end {
			out = append(out, window{lane: lane, first: first, end: end})
		}
	}
	for i, w := range out {
		out[i].limit = s.limit(len(out))
		if reach := s.reach[w.lane]; reach > 0 {
			out[i].end = Bound(s.end + reach)
			out[i].limit = s.limit(len(s.next)) // the reader may hold such a page of every lane
		}
	}
	return out
}

// limit returns how many entries of a lane make a page, if that many lanes share it.
func (s *scan) limit(lanes int) int64 {
	n := min(pageBytes/max(s.bytes, 1), pageEntriesMax) / lanes
	return int64(max(n, 2))
}

// page is what a window had.
type page struct {
	entries []Entry
	next    string // where to go on, as the limit cut it short; empty if it did not
}

// read notes what a window had.
func (s *scan) read(w window, p page) {
	s.next[w.lane] = cmp.Or(p.next, w.end)
	s.full = w.limit
	n := len(p.entries)
	isAhead := s.reach[w.lane] > 0
	switch {
	case p.next != "":
		s.reach[w.lane] = 0
	case n == 0:
		s.reach[w.lane] = min(reachGrowth*max(s.reach[w.lane], windowFirst), s.last)
	}
	if n == 0 {
		return // also where there is more: others may have put keys there
	}
	s.found += n
	bytes := 0
	for _, e := range p.entries {
		bytes += len(e.Value)
	}
	s.bytes = max(s.bytes/4, bytes/n) // pages grow gradually and shrink at once
	if p.next != "" && !isAhead {
		// The rest of the window is far too wide.
		first, last := p.entries[0].ID.Seed, p.entries[n-1].ID.Seed
		s.span = max(2*(last-first), 1)
		s.end = min(s.end, last+s.span)
	}
}

// advance opens the next window when all lanes are through this one.
func (s *scan) advance() {
	if len(s.windows()) > 0 || s.done() {
		return
	}
	if int64(s.found) < s.full/2 {
		s.span = min(2*s.span, s.last+1)
	}
	s.found = 0
	s.end += min(s.span, s.last+1)
}

// settled returns the revision up to which all entries were seen: those not seen
// have larger seeds, or as large ones, and so later revisions.
func (s *scan) settled() client.Revision {
	if seed := seedOf(s.lowest()); seed < s.last {
		return seed
	}
	return settledEnd
}

// lowest returns the smallest id that was not seen, over all lanes.
func (s *scan) lowest() string { return slices.Min(s.next) }
