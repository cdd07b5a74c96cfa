package store

import (
	"context"
	"encoding/json"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Collector is the process that sweeps all batches of a set. No invariant depends on there being only one.
type Collector struct {
	Process string `json:"process"`
	// Error says why a batch cannot be swept.
	Error string `json:"error,omitempty"`
	// Lease is that of the key, and zero if there is no collector.
	Lease client.LeaseID `json:"-"`
}

func (s *Store) collectorKey() string { return s.prefix + layout.BatchCollector }

func decodeCollector(kv client.KV) Collector {
	if kv.Lease == 0 { // also a key that was copied without its lease
		return Collector{}
	}
	c := Collector{Lease: kv.Lease}
	_ = json.Unmarshal(kv.Value, &c) // any value with a lease is a collector
	return c
}

// Collector returns the set's collector.
func (s *Store) Collector(ctx context.Context) (Collector, error) {
	res, _, err := s.read(ctx, client.OpGet(s.collectorKey()))
	if err != nil {
		return Collector{}, err
	}
	return decodeCollector(found(res.Results[0])), nil
}

// AwaitCollectorNeeded returns when the set has no collector, or one that reports an error. It is a wait, which passes
// its transient errors to trouble.
func (s *Store) AwaitCollectorNeeded(ctx context.Context, trouble func(error)) (Collector, error) {
	for u, err := range follow.Held(ctx, s.client, follow.Config{Key: s.collectorKey(), Trouble: trouble}, nil) {
		if err != nil {
			return Collector{}, err
		}
		var kv client.KV // stays zero if there is no key
		switch {
		case len(u.Events) > 0:
			kv = u.Events[len(u.Events)-1].KV // that of a deletion has no lease
		case len(u.KVs) > 0:
			kv = u.KVs[0]
		case !u.Reset:
			continue
		}
		c := decodeCollector(kv)
		if c.Lease == 0 || c.Error != "" {
			return c, nil
		}
	}
	return Collector{}, retry.Why(ctx)
}

// SwapCollector stores next if the present collector has the lease old, and reports whether it did.
func (s *Store) SwapCollector(ctx context.Context, old client.LeaseID, next Collector) (bool, error) {
	res, err := s.client.Txn().
		If(client.Lease(s.collectorKey()).Equal(old)).
		Then(client.OpPut(s.collectorKey(), encode(next), client.WithLease(next.Lease))).
		Commit(client.WithReserve(ctx))
	return err == nil && res.Succeeded, err
}
