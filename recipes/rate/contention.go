package rate

import (
	"math/rand/v2"
	"time"
)

const (
	// A key is busy when busyWritesMin writes of a client in a row have each followed another write within busyGap. In a
	// longer gap, a distant client wins its own swap.
	busyWritesMin = 8
	busyGap       = time.Second
	// busyReadPeriod is how often a client reads the claims of a busy key while it finds none.
	busyReadPeriod = 4 * time.Millisecond
	// crowdGap is the gap between two clients' writes that suggests a busy key at once.
	crowdGap = 50 * time.Millisecond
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

func (k *cachedKey) isBusy() bool { return k.busyWrites >= busyWritesMin }

func (k *cachedKey) needsClaim() bool { return !k.bucketOnly && k.losses.needClaim() }

// expectsClaims reports whether other clients are likely to have claims at the time at.
func (k *cachedKey) expectsClaims(at int64) bool {
	if k.bucketOnly {
		return false
	}
	isDue := k.isBusy() && at-k.claimsReadAt >= busyReadPeriod.Microseconds()
	return isDue || len(k.claims) > 0 || k.losses.needClaim()
}

// canStopForClaims lets claims stop one swap for each value of the bucket, so that the next can fulfill or delete them.
func (k *cachedKey) canStopForClaims() bool { return !k.bucketOnly && !k.stoppedByClaims }

// suspectsCrowd reports whether many clients, which each write too rarely to notice, may keep the key busy. That is likely
// if the client has lost to a write just before the time at. After other losses it checks now and then.
func (k *cachedKey) suspectsCrowd(at int64) bool {
	if k.losses == nil || k.isBusy() || k.expectsClaims(at) {
		return false
	}
	gap := time.Duration(at-k.record.At) * time.Microsecond
	return gap < crowdGap || gap < busyGap && rand.N(busyWritesMin) == 0
}
