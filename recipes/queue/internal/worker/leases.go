package worker

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file gives leases to the puts that expire: results, progress and pages of the record.

// leaseFunc returns the lease for a put. previous is the lease that the put has had, or 0.
type leaseFunc func(ctx context.Context, ttl time.Duration, previous client.LeaseID) (client.LeaseID, error)

// assignLeases gives a lease to each put that has a TTL.
func assignLeases(ctx context.Context, ops []schema.Op, leaseFor leaseFunc) (err error) {
	for i := 0; i < len(ops) && err == nil; i++ {
		switch op := &ops[i]; {
		case op.Txn != nil:
			err = assignLeases(ctx, op.Txn.Then, leaseFor)
		case op.TTL > 0:
			var lease client.LeaseID
			lease, err = leaseFor(ctx, time.Duration(op.TTL)*time.Second, client.LeaseID(op.Lease))
			op.Lease = int64(lease)
		}
	}
	return err
}

// isLeaseRefusal reports whether the cluster has responded that it grants no lease. A write then goes on without its optional
// puts. An outage is no reason for that, because the write has to wait for its end anyway.
func isLeaseRefusal(ctx context.Context, err error) bool {
	const noResponse = errclass.Outage | errclass.TimedOut | errclass.Replaced
	return err != nil && ctx.Err() == nil && !noResponse.Has(err)
}
