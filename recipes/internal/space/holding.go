package space

import (
	"context"
	"maps"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// No server reports the bytes of a range, so a meter reads it, and only when a write is beyond its limit.
const (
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
	age      time.Duration // for which a measurement that has read little is used
	overhead int64         // bytes that each write counts besides its size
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

// holdsAtMost reports whether some keys are known to take at most n bytes.
func (m *meter) holdsAtMost(c contents, n int64) bool {
	h := m.holdings[c.name]
	return h.current() && !h.unfinished() && h.bytes+h.written <= n
}

// reviseHolding measures some keys, exactly up to limit, unless their last measurement can still be used. Keys that
// cannot be measured count as large. It takes one step, and reports whether another is needed.
func (m *meter) reviseHolding(ctx context.Context, c contents, limit int64) (again bool) {
	h := m.holdings[c.name]
	switch {
	case len(c.prefixes) == 0:
		return false
	case h.current() && h.unfinished():
	case h.current() && h.written <= h.read/rereadDivisor:
		return false
	default:
		h = &holding{left: c.prefixes}
	}
	err := c.step(ctx, h, limit)
	if err != nil && ctx.Err() != nil {
		return false // the caller gave up, which says nothing about the next one
	}
	if err != nil {
		h.bytes = limit + 1
		h.left = nil
	}
	age := max(c.age, time.Duration(h.read)*time.Second/readRate)
	if h.unfinished() {
		age = holdingTimeout // for how long the next call continues it
	}
	h.expires = time.Now().Add(age)
	maps.DeleteFunc(m.holdings, func(_ string, old *holding) bool { return !old.current() })
	m.holdings[c.name] = h
	return h.unfinished()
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
		h.pager = paging.NewPager(pageKeysMax)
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
