package admission

import (
	"context"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// AdmitLease counts a lease that the caller of ctx is about to be granted, or returns the refusal. The caller releases
// the hold when the grant is applied or has failed.
func (b *Budget) AdmitLease(ctx context.Context) (fairshare.Hold, error) {
	a := b.paying(ctx).current()
	granting, ok := b.beginGrant(a)
	if !ok {
		return granting, a.Refuse(fairshare.Leases, 1, errTooManyLeases)
	}
	return granting, nil
}

// beginGrant reports whether the account may have another lease, and counts it until the caller releases the hold. Grants that
// are on their way through other members are not counted, so there may be a few leases more.
func (b *Budget) beginGrant(a *account) (fairshare.Hold, bool) {
	granting := a.Hold(fairshare.Leases)
	ok := granting.GrowBeside(1, func() (own, all int64) {
		leases := b.cfg.LeaseCounts()
		return leases.Of(a.user), leases.All()
	})
	return granting, ok
}
