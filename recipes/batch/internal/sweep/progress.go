package sweep

import (
	"cmp"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
)

const (
	pauseMin = 250 * time.Millisecond
	// pauseIdle is the pause of a batch that has not changed for idleDivisor times as long.
	pauseIdle   = 5 * time.Second
	idleDivisor = 4
	// pausePerJob bounds the rate at which the sweeps of a large batch read.
	pausePerJob = 100 * time.Microsecond
	// pausePerFailure does so for the checks of its dead jobs, whose results can be large.
	pausePerFailure = 100 * time.Millisecond

	// KeepMin is how long an ended batch is kept at least, so that a Wait between two sweeps still finds it.
	KeepMin = pauseIdle + 2*time.Second
)

// progress is what the sweeps of one batch have seen.
type progress struct {
	last        store.Header
	epoch       uint64 // of the client, when last was read
	changed     time.Time
	alive       position
	deadChecked time.Time
	sample      sample
}

func (p *progress) observe(h store.Header, now time.Time) {
	// A retry has redriven jobs. It changes SealBy, which shows even if no sweep has seen its hold.
	if h.Held != p.last.Held || !h.SealBy.Equal(p.last.SealBy) {
		p.deadChecked = time.Time{}
	}
	if h != p.last {
		p.last = h
		p.changed = now
	}
}

// tick returns the time between two sweeps of a small batch, and between two reads of a large batch's sample.
func (p *progress) tick(now time.Time) time.Duration {
	idle := min(pauseIdle, now.Sub(p.changed)/idleDivisor)
	return max(pauseMin, idle)
}

// pause returns the longest time until the next sweep.
func (p *progress) pause(now time.Time) time.Duration {
	return max(p.tick(now), time.Duration(p.last.Pending)*pausePerJob)
}

func (p *progress) deadCheckDue(failed int, now time.Time) bool {
	return now.Sub(p.deadChecked) >= time.Duration(failed)*pausePerFailure
}

// idOr returns the batch's ID, or ref if its header was never read.
func (p *progress) idOr(ref store.Ref) string { return cmp.Or(p.last.ID, string(ref)) }
