package rate

import "time"

const (
	// A key is busy when busyWritesMin writes of a client in a row have each followed another write within busyGap. In a
	// longer gap, a distant client wins its own swap.
	busyWritesMin = 8
	busyGap       = time.Second
	// claimsFreshFor is how long after its last request a client lets its calls of Allow take the last permits without
	// looking for claims. At low rates, a claim that is overlooked once expires before the next permit.
	claimsFreshFor = 100 * time.Millisecond
)

func (k *cachedKey) addLoss(elapsed time.Duration) {
	if k.losses == nil {
		k.losses = &losses{}
	}
	k.losses.add(elapsed)
}

// countWrite records that the client replaces the copy's record at the time at.
func (k *cachedKey) countWrite(at int64) {
	if at-k.record.At > busyGap.Microseconds() {
		k.busyWrites = 0
	} else if k.busyWrites < busyWritesMin {
		k.busyWrites++
	}
}

func (k *cachedKey) needsClaim() bool { return !k.bucketOnly && k.losses.needClaim() }

// expectsClaims reports whether other clients are likely to lose their swaps.
func (k *cachedKey) expectsClaims() bool {
	if k.bucketOnly {
		return false
	}
	return k.busyWrites >= busyWritesMin || len(k.claims) > 0 || k.losses.needClaim()
}

// mayOverlookClaims reports whether claims may have arrived since the last request. Claims stop one swap for each value of
// the bucket, so that the next can answer or delete them.
func (k *cachedKey) mayOverlookClaims(now time.Time) bool {
	return !k.bucketOnly && !k.stoppedByClaims && now.Sub(k.seen) > claimsFreshFor
}
