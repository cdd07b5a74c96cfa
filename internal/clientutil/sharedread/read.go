// Package sharedread lets concurrent readers share read-only transactions, so that reading many queues or topics takes
// few requests.
//
// Code that reads with [Get] and [All] sends its own requests, unless its context is from [Group.Join]. A read then waits
// until all members of the group wait, a request is full, or 5 ms have passed, and goes out with the others.
//
// The invariants:
//
//  1. Nothing is cached. A read is sent after its call has begun, and is as linearizable as it would be alone.
//  2. Reads of one call that fit into a transaction are at one revision. A call is divided only at a multiple of 16 reads.
//  3. A caller gets only its own errors. If a shared request fails, each of its callers sends its reads alone.
package sharedread

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

const (
	// opsMax is a server's default limit for the operations of a transaction.
	opsMax = 128
	// opsMin is the lowest limit to which a call adapts.
	opsMin = 16
	// payloadOps is how many operations the read of a payload counts as, which bounds the size of a shared response.
	payloadOps = 8
)

// Read is the read of a key or a range. Unlike a client.Op, it can be moved to an outer namespace.
type Read struct {
	key, end string // end is empty for a single key
	opts     []client.GetOption
	payload  bool
}

// Key returns the read of one key. The options of a Read must not select a range.
func Key(key string, opts ...client.GetOption) Read { return Read{key: key, opts: opts} }

// Range returns the read of the keys from one up to, but without, end. end may be keyrange.NoEnd.
func Range(from, end string, opts ...client.GetOption) Read {
	return Read{key: from, end: end, opts: opts}
}

// Prefix returns the read of the keys with a prefix.
func Prefix(prefix string, opts ...client.GetOption) Read {
	return Range(prefix, keyrange.PrefixEnd(prefix), opts...)
}

// OfPayload returns the same read, marked as one whose result may be as large as a job or a message.
func (r Read) OfPayload() Read {
	r.payload = true
	return r
}

// Op returns the read as an operation for a transaction of the caller's own.
func (r Read) Op() client.Op { return client.OpGet(r.key, r.options()...) }

func (r Read) options() []client.GetOption {
	if r.end == "" {
		return r.opts
	}
	return append(slices.Clip(r.opts), client.Range(r.end))
}

// below returns the read of the same keys for a client whose namespace lacks a last part.
func (r Read) below(namespace string) Read {
	r.key = namespace + r.key
	if r.end == keyrange.NoEnd {
		r.end = keyrange.PrefixEnd(namespace)
	} else if r.end != "" {
		r.end = namespace + r.end
	}
	return r
}

// Get executes one read in the namespace of c.
func Get(ctx context.Context, c *client.Client, read Read) (*client.GetResult, error) {
	if memberOf(ctx) == nil {
		return c.Get(ctx, read.key, read.options()...)
	}
	results, err := All(ctx, c, read)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// All executes reads in the namespace of c, in transactions of up to 128, and returns their results in order.
// It halves that length while the server refuses it. Without reads it sends no request.
func All(ctx context.Context, c *client.Client, reads ...Read) (out []*client.GetResult, _ error) {
	send := commit
	if m := memberOf(ctx); m != nil {
		send = m.read
	}
	for length := opsMax; len(out) < len(reads); {
		chunk := reads[len(out):min(len(out)+length, len(reads))]
		results, err := send(ctx, c, chunk)
		switch {
		case errors.Is(err, client.ErrTooManyOps) && len(chunk) > opsMin:
			length /= 2
		case err != nil:
			return nil, err
		default:
			out = append(out, results...)
		}
	}
	return out, nil
}

// commit executes reads in one transaction.
func commit(ctx context.Context, c *client.Client, reads []Read) ([]*client.GetResult, error) {
	txn := c.Txn()
	for _, r := range reads {
		txn.Then(r.Op())
	}
	res, err := txn.Commit(ctx)
	if err != nil {
		return nil, err
	}
	results := make([]*client.GetResult, len(res.Results))
	for i, r := range res.Results {
		results[i] = r.Get
		results[i].Revision = res.Revision
	}
	return results, nil
}
