package retention

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// A new leader restarts the lease. Marks then age more slowly, but still end, however often that happens.
func TestAgeGuardOutlastsLeaderChanges(t *testing.T) {
	const maxAge, granted = time.Hour, 2 * time.Hour
	g := &ageGuard{TTL: granted, Seen: 5}
	require.True(t, g.cover(9, maxAge, false))
	minutes, ttl := 0, granted
	for ; g.limit(20) == 5; minutes++ {
		require.Less(t, minutes, 70)
		if ttl -= time.Minute; minutes%10 == 9 {
			ttl = granted
		}
		g.advance(client.LeaseInfo{TTL: ttl, Granted: granted}, maxAge)
	}
	require.GreaterOrEqual(t, minutes, 57)
	g.advance(client.LeaseInfo{TTL: ttl - 10*time.Minute, Granted: granted}, maxAge)
	require.False(t, g.cover(9, maxAge, false), "an idle topic is not written once its marks are dropped")
}

// Time that is not saved is lost at the next change of leader.
func TestEndedMarkIsSavedUntilItIsDropped(t *testing.T) {
	const maxAge, granted = time.Hour, 2 * time.Hour
	g := &ageGuard{TTL: granted, Seen: 9, Marks: []mark{{After: 5}}}
	g.advance(client.LeaseInfo{TTL: granted - maxAge, Granted: granted}, maxAge)
	require.Equal(t, 1, g.ended)
	require.True(t, g.cover(9, maxAge, false))
}
