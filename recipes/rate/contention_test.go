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
		"close, for a short time":      {ms, time.Minute, 49, false},
		"close, for long":              {ms, time.Minute, 50, true},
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

func TestWhenAClientOvertakes(t *testing.T) {
	const timeLeft = time.Second
	var recent contention
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	require.False(t, recent.mustOvertake(timeLeft, at(0)))
	recent.failed(blocked, at(0))
	recent.failed(lost, at(500))
	recent.failed(blocked, at(900))
	require.False(t, recent.mustOvertake(timeLeft, at(950)))
	require.True(t, recent.mustOvertake(timeLeft, at(1050)), "the time counts from the first blocked swap")
	recent.failed(lost, at(1100))
	require.True(t, recent.mustOvertake(timeLeft, at(1150)))
	require.False(t, recent.mustOvertake(timeLeft, at(1950)), "a client that keeps losing must request the turn again")

	recent.interrupt()
	recent.failed(blocked, at(2000))
	require.False(t, recent.mustOvertake(timeLeft, at(2050)), "an earlier call's time does not count")
}

func TestLossesOutlastTheirCallsUntilAWin(t *testing.T) {
	key := newCachedKey(nil, "rate/crm/acme")
	key.beginUse()
	key.turn.failed(lost, 1)
	key.turn.end()
	key.endUse()
	key.beginUse()
	require.Equal(t, 1, key.turn.contention.sinceWin)
	key.turn.won()
	key.endUse()
	require.Nil(t, key.turn)
}
