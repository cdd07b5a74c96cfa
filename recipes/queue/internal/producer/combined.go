package producer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file writes a combined request together with its caller's key (invariant 12). settle.go is the other side.

func callerKey(r combined.Request) string { return schema.CallerKey(store.Hash(r.Caller)) }

// combine makes the call a combined request.
func (c *call) combine(r combined.Request) error {
	if (load{}).with(c.jobs...).unique > 0 {
		return fmt.Errorf("%w: a job with a unique key cannot be part of a combined request", store.ErrOption)
	}
	c.request = &schema.Request{Key: callerKey(r), Number: r.Number, Creates: r.Number == 1}
	c.oneShard = false
	return nil
}

// hasRequest reports whether the call is still to write a combined request.
func (c *call) hasRequest() bool { return c.request != nil && c.err == nil }

// sharesCaller reports whether one of the others has the call's caller. A transaction cannot write a key twice.
func (c *call) sharesCaller(others []*call) bool {
	return c.request != nil && slices.ContainsFunc(others, func(other *call) bool {
		return other.request != nil && other.request.Key == c.request.Key
	})
}

// leaseRequests gives the callers' keys their lease. An error fails only the combined requests.
func leaseRequests(ctx context.Context, s *store.Store, calls []*call) {
	if !slices.ContainsFunc(calls, (*call).hasRequest) {
		return
	}
	lease, err := s.Leases.Get(ctx, combined.Window)
	for _, c := range calls {
		if c.request != nil {
			c.request.Lease = int64(lease)
			c.err = cmp.Or(c.err, err)
		}
	}
}

// requestsOf returns the combined requests of calls that were drafted.
func requestsOf(calls []*call) (requests []*schema.Request) {
	for _, c := range calls {
		if c.hasRequest() {
			c.request.Jobs = c.ids
			requests = append(requests, c.request)
		}
	}
	return requests
}

// refuseOutOfTurn fails the requests that their callers' keys do not admit, and prepares the others for the next batch.
// keys has one result for each of requestsOf(calls).
func refuseOutOfTurn(calls []*call, keys []schema.Result) {
	for _, c := range calls {
		if !c.hasRequest() {
			continue
		}
		kv := keys[0].First()
		keys = keys[1:]
		c.request.Creates = kv.Key == ""
		if !c.request.IsInTurn(kv) {
			c.err = fmt.Errorf("%w: number %d is not above the caller's last one", combined.ErrOutOfTurn, c.request.Number)
		}
	}
}
