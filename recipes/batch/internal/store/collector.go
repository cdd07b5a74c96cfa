package store

import (
	"context"
	"encoding/json"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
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
	_ = json.Unmarshal(kv.Value, &c) // only for display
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

// SwapCollector stores next if the present collector has the lease old, and reports whether it did.
func (s *Store) SwapCollector(ctx context.Context, old client.LeaseID, next Collector) (bool, error) {
	res, err := s.client.Txn().
		If(client.Lease(s.collectorKey()).Equal(old)).
		Then(client.OpPut(s.collectorKey(), encode(next), client.WithLease(next.Lease))).
		Commit(client.WithReserve(ctx))
	return err == nil && res.Succeeded, err
}
