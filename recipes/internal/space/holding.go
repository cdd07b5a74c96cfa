package space

import (
	"context"
	"maps"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/internal/paging"
)

// Beyond the common limit, a queue or topic may hold a quarter of what is free below 95 % of the quota. That is 1.25 % of
// the quota at first, and less as the store fills. So the largest are refused first, and all together stay below 95 %.
//
// No server reports the bytes of a range, so a guard reads it, and only when the common limit would refuse a write.
const (
	ceilingPercent = 95
	freeDivisor    = 4

	// keyBytes is what Latchkey's quota charges for a key, beyond its name and value.
	keyBytes = 256
	// pageKeysMax and holdingTimeout limit one page of a measurement.
	pageKeysMax    = 4096
	holdingTimeout = 5 * time.Second
	// readRate limits the bytes a second that a refused producer reads: a measurement that read more is used for longer.
	readRate = 1 << 20
	// rereadDivisor: a holding is measured early once the client has added this share of what the last measurement read.
	// Consumers may have removed as much.
	rereadDivisor = 4
)

// pageReader returns the first keys from from on and below end, and how many the range has.
type pageReader func(ctx context.Context, from, end string, keys int) (*client.GetResult, error)

func pagesOf(c *client.Client) pageReader {
	return func(ctx context.Context, from, end string, keys int) (*client.GetResult, error) {
		return c.Get(ctx, from, client.Range(end), client.Limit(int64(keys)))
	}
}

// contents is where a queue or topic has its data.
type contents struct {
	name     string // unique for a client
	page     pageReader
	prefixes []string
}

// holding is a measurement of what a queue or topic holds.
type holding struct {
	bytes   int64 // exact up to the largest allowance; above that, a lower bound
	read    int64 // bytes that the measurement has transferred
	written int64 // bytes admitted since then
	expires time.Time

	left  []string      // prefixes that were not read to their end; none when the measurement has ended
	from  string        // the next key below the first of them
	pager *paging.Pager // of that prefix; nil before its first page
}

// unfinished reports whether h, which may be nil, has pages left to read.
func (h *holding) unfinished() bool { return h != nil && len(h.left) > 0 }

// current reports whether h, which may be nil, can still be used.
func (h *holding) current() bool { return h != nil && time.Now().Before(h.expires) }

// allowance returns what a queue or topic may hold beyond the common limit, if the store has grown by unseen bytes more.
func (m *meter) allowance(unseen int64) int64 {
	return (m.usage.Quota/100*ceilingPercent - m.usage.Used - m.written - unseen) / freeDivisor
}

// reviseHolding measures the guard's queue or topic, if n bytes do not fit and a new measurement could change that.
// One that cannot be measured counts as large. It takes one step, and reports whether another is needed.
func (g *Guard) reviseHolding(ctx context.Context, n, percent int64) (again bool) {
	if g.contents.page == nil || g.fits(n, 0, percent) || n > g.allowance(0) {
		return false
	}
	h := g.holdings[g.contents.name]
	switch {
	case h.current() && h.unfinished():
	case h.current() && h.written <= h.read/rereadDivisor:
		return false
	default:
		h = &holding{left: g.contents.prefixes}
	}
	err := g.contents.step(ctx, h, g.usage.Quota/100*(ceilingPercent-limitPercent)/freeDivisor+n)
	if err != nil && ctx.Err() != nil {
		return false // the caller gave up, which says nothing about the next one
	}
	if err != nil {
		h.bytes = g.usage.Quota
		h.left = nil
	}
	age := maxAge + time.Duration(h.read/readRate)*time.Second
	if h.unfinished() {
		age = holdingTimeout // for how long the next call continues it
	}
	h.expires = time.Now().Add(age)
	maps.DeleteFunc(g.holdings, func(_ string, old *holding) bool { return !old.current() })
	g.holdings[g.contents.name] = h
	return h.unfinished()
}

// measure adds up the keys, and stops once they are known to take more than limit.
func (c contents) measure(ctx context.Context, limit int64) (h holding, err error) {
	h.left = c.prefixes
	for h.unfinished() && err == nil {
		err = c.step(ctx, &h, limit)
	}
	return h, err
}

// step continues a measurement by at most one page of each prefix. A long backlog shows in the count of the first page,
// without being read.
func (c contents) step(ctx context.Context, h *holding, limit int64) error {
	for h.unfinished() {
		unread, err := c.addPage(ctx, h)
		switch {
		case err != nil:
			return err
		case h.bytes+unread*keyBytes > limit:
			h.bytes += unread * keyBytes
			h.left = nil
		case unread > 0:
			return nil
		default:
			h.left = h.left[1:]
			h.pager = nil
		}
	}
	return nil
}

// addPage adds the next page to h, and returns how many keys of its prefix follow.
func (c contents) addPage(ctx context.Context, h *holding) (unread int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, holdingTimeout)
	defer cancel()
	if h.pager == nil {
		h.pager = paging.New(pageKeysMax)
		h.from = h.left[0]
	}
	end := keyrange.PrefixEnd(h.left[0])
	kvs, err := h.pager.Read(ctx, func(keys int) ([]client.KV, error) {
		page, err := c.page(ctx, h.from, end, keys)
		if err != nil {
			return nil, err
		}
		unread = page.Count - int64(len(page.KVs))
		return page.KVs, nil
	})
	if err != nil || len(kvs) == 0 {
		return 0, err
	}
	for _, kv := range kvs {
		size := int64(len(kv.Key) + len(kv.Value))
		h.read += size
		h.bytes += size + keyBytes
	}
	h.from = kvs[len(kvs)-1].Key + "\x00"
	return unread, nil
}
