package paging

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

const (
	// pageBytes is the size of the values that a page aims at.
	pageBytes = 4 << 20
	// firstKeys is the length of a page about whose values nothing is known.
	firstKeys = 8
	// growth limits how much longer a page is than the one before.
	growth = 4
)

// Pager sizes the pages of one listing by their bytes. A request can limit only the number of its keys, and a job or a
// message has up to a mebibyte. It is not safe for concurrent use.
type Pager struct {
	keys, keysMax int
}

// NewPager returns a pager whose pages have at most keysMax keys.
func NewPager(keysMax int) *Pager { return &Pager{keys: min(firstKeys, keysMax), keysMax: keysMax} }

// Read calls read with the length of the next page, and again with a shorter one if the page may have been too
// large.
func (p *Pager) Read(ctx context.Context, read func(keys int) ([]client.KV, error)) ([]client.KV, error) {
	for {
		kvs, err := read(p.keys)
		switch {
		case err == nil:
			p.adapt(kvs)
			return kvs, nil
		case p.keys == 1 || ctx.Err() != nil || !mayBeTooLarge(err):
			return nil, err
		case p.keys > firstKeys:
			p.keys = firstKeys
		default:
			p.keys = 1
		}
	}
}

// adapt sets the length of the next page, in which each value may be as large as the largest of the last.
func (p *Pager) adapt(kvs []client.KV) {
	largest := 1
	for _, kv := range kvs {
		largest = max(largest, len(kv.Value))
	}
	grown := max(p.keys, len(kvs)*growth)
	p.keys = max(1, min(grown, pageBytes/largest, p.keysMax))
}

// mayBeTooLarge reports whether a member has refused a response, or has not sent it in time.
func mayBeTooLarge(err error) bool {
	return errors.Is(err, client.ErrTooLarge) || errors.Is(err, client.ErrOverloaded) || errclass.TimedOut.Has(err)
}
