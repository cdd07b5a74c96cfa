package rate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWhenAClientWantsTheTurn(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		roundTrip, timeLeft time.Duration
		losses              int
		want                bool
	}{
		"one loss":                     {30 * ms, time.Minute, 1, false},
		"two losses":                   {30 * ms, time.Minute, 2, true},
		"close, for a short time":      {ms, time.Minute, 10, false},
		"close, for long":              {ms, time.Minute, 30, true},
		"too slow for the lease":       {time.Second, time.Minute, 30, false},
		"no time for a turn":           {30 * ms, 90 * ms, 30, false},
		"little time, and few losses":  {30 * ms, 200 * ms, 5, false},
		"little time, and many losses": {30 * ms, 200 * ms, 6, true},
	} {
		recent := contention{roundTrip: c.roundTrip}
		now := time.Unix(1, 0)
		for range c.losses {
			now = now.Add(c.roundTrip)
			recent.failed(lost, now)
		}
		require.Equal(t, c.want, recent.wantsTurn(c.timeLeft, now), name)
	}
}
