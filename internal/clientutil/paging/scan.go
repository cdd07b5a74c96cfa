package paging

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// Scan describes how to read a range in ascending order of keys. Only Read is required. It holds no state.
type Scan struct {
	// From and End are the range [From, End). If End is empty or keyrange.NoEnd, the range has no upper limit.
	From, End string
	// Revision fixes the revision of all pages, unless it is zero. Reads can then fail with client.ErrCompacted.
	Revision client.Revision
	// Snapshot fixes the revision at that of the first page, if Revision is zero. With neither, each page is read at
	// the store's current revision.
	Snapshot bool
	// Read reads one page.
	Read Reader
	// Skip is called with the last key of each page that has More. It returns a prefix of that key whose remaining keys
	// need not be read, or "" to skip nothing.
	Skip func(last client.KV) (prefix string)
}

// Pages yields the pages. If the scan's revision is fixed, each page has that as its Revision, in place of the store's
// current one. The loop's body must not change a page.
func (s Scan) Pages(ctx context.Context) iter.Seq2[*client.GetResult, error] {
	return func(yield func(*client.GetResult, error) bool) {
		req := Request{From: s.From, End: cmp.Or(s.End, keyrange.NoEnd), Revision: s.Revision}
		for more := true; more; {
			page, err := s.Read(ctx, req)
			if err != nil {
				yield(nil, err)
				return
			}
			if req.Revision != 0 {
				page.Revision = req.Revision
			} else if s.Snapshot {
				req.Revision = page.Revision
			}
			if !yield(page, nil) {
				return
			}
			req.From, more = s.next(page, req.End)
		}
	}
}

// next returns where the following page starts, if there is one before end.
func (s Scan) next(page *client.GetResult, end string) (from string, more bool) {
	if !page.More || len(page.KVs) == 0 {
		return "", false
	}
	last := page.KVs[len(page.KVs)-1]
	var skipped string
	if s.Skip != nil {
		skipped = s.Skip(last)
	}
	if skipped == "" {
		return last.Key + "\x00", true
	}
	from = keyrange.PrefixEnd(skipped)
	if from == keyrange.NoEnd { // no key sorts after those with the prefix
		return "", false
	}
	return from, end == keyrange.NoEnd || from < end
}

// KVs yields the keys of the pages one by one.
func (s Scan) KVs(ctx context.Context) iter.Seq2[client.KV, error] {
	return func(yield func(client.KV, error) bool) {
		for page, err := range s.Pages(ctx) {
			if err != nil {
				yield(client.KV{}, err)
				return
			}
			for _, kv := range page.KVs {
				if !yield(kv, nil) {
					return
				}
			}
		}
	}
}

// Reader returns the first keys of a request's range in ascending order, with More set if others follow.
type Reader func(ctx context.Context, req Request) (*client.GetResult, error)

// Getter is the part of a client that reads a page.
type Getter interface {
	Get(ctx context.Context, key string, opts ...client.GetOption) (*client.GetResult, error)
}

// Get returns a Reader that calls [Request.Get] with the same options for each page.
func Get(c Getter, opts ...client.GetOption) Reader {
	return func(ctx context.Context, req Request) (*client.GetResult, error) {
		return req.Get(ctx, c, opts...)
	}
}

// Request asks for the next page of a scan.
type Request struct {
	From, End string          // the unread part of the range; End is keyrange.NoEnd if it has no upper limit
	Revision  client.Revision // zero for the store's current revision
}

// Get reads the request's range at its revision, in the namespace of c. A client.Limit among the options sets the
// page's length.
func (r Request) Get(ctx context.Context, c Getter, opts ...client.GetOption) (*client.GetResult, error) {
	opts = append(slices.Clip(opts), client.Range(r.End), client.AtRevision(r.Revision))
	return c.Get(ctx, r.From, opts...)
}
