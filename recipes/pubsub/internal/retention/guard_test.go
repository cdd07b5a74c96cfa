package retention

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// A new leader restarts the lease. Marks then age more slowly, but still become stale, however often that happens.
func TestAgeGuardOutlastsLeaderChanges(t *testing.T) {
	const maxAge, granted = time.Hour, 2 * time.Hour
	g := &ageGuard{TTL: granted, Seen: 5, maxAge: maxAge}
	require.True(t, g.cover(9, regularPass))
	minutes, ttl := 0, granted
	for ; g.bounds(regularPass, 20).allowed == 5; minutes++ {
		require.Less(t, minutes, 70)
		if ttl -= time.Minute; minutes%10 == 9 {
			ttl = granted
		}
		g.advance(client.LeaseInfo{TTL: ttl, Granted: granted})
	}
	require.GreaterOrEqual(t, minutes, 57)
	g.advance(client.LeaseInfo{TTL: ttl - 10*time.Minute, Granted: granted})
	require.False(t, g.cover(9, regularPass), "an idle topic is not written once its marks are dropped")
}

// Time that is not saved is lost at the next change of leader.
func TestStaleMarkIsSavedUntilItIsDropped(t *testing.T) {
	const maxAge, granted = time.Hour, 2 * time.Hour
	g := &ageGuard{TTL: granted, Seen: 9, Marks: []mark{{After: 5}}, maxAge: maxAge, timed: timedRange{Age: maxAge}}
	g.advance(client.LeaseInfo{TTL: granted - maxAge, Granted: granted})
	require.Equal(t, 1, g.stale)
	require.True(t, g.cover(9, regularPass))
}

// The stored values of a guard that has just marked the records in (5, 9], for a maximum age of an hour.
const (
	marksValue = `{"ttl":7201000000000,"seen":9,"marks":[{"after":5,"age":0}]}`
	timedValue = `{"after":5,"until":9,"age":3600000000000}`
)

// storedAgo returns that guard as it is read some time later.
func storedAgo(d time.Duration) storedGuard {
	const granted = 2*time.Hour + time.Second
	return storedGuard{
		marks: client.KV{Value: []byte(marksValue), ModRevision: 10},
		timed: client.KV{Value: []byte(timedValue), ModRevision: 10},
		lease: client.LeaseInfo{TTL: granted - d, Granted: granted},
	}
}

func historyUntil(revision client.Revision) history {
	return history{&store.History{Revision: revision, Segments: []store.Segment{{Until: revision}}}}
}

func TestGuardFormat(t *testing.T) {
	g := newAgeGuard(storedGuard{}, historyUntil(5), time.Hour)
	require.True(t, g.cover(9, regularPass))
	g.TTL, _ = g.needsLease()
	marks, timed, err := g.encode()
	require.NoError(t, err)
	require.Equal(t, marksValue, string(marks))
	require.Equal(t, timedValue, string(timed))
}

func TestGuardOverTime(t *testing.T) {
	for _, c := range []struct {
		after            time.Duration
		allowed, expired client.Revision
		save, newLease   bool
	}{
		{after: 59 * time.Second, allowed: 5},
		{after: time.Minute, allowed: 5, save: true},
		{after: 56*time.Minute + 58*time.Second, allowed: 5, save: true},
		{after: 56*time.Minute + 59*time.Second, allowed: 20, save: true},
		{after: time.Hour, allowed: 20, save: true},
		{after: time.Hour + time.Second, allowed: 20, save: true, newLease: true},
		{after: 63*time.Minute + time.Second, allowed: 20, save: true, newLease: true},
		{after: 63*time.Minute + 2*time.Second, allowed: 20, expired: 9, newLease: true},
	} {
		g := newAgeGuard(storedAgo(c.after), historyUntil(9), time.Hour)
		require.Equal(t, guardBounds{allowed: c.allowed, expired: c.expired, marked: 9}, g.bounds(regularPass, 20), c.after)
		require.Equal(t, c.expired, g.bounds(idlePass, 20).allowed, c.after)
		require.Equal(t, c.save, g.cover(9, regularPass), c.after)
		_, newLease := g.needsLease()
		require.Equal(t, c.newLease, newLease, c.after)
	}
}

func TestMarkOfNewRecords(t *testing.T) {
	for name, c := range map[string]struct {
		after      time.Duration
		kind       passKind
		last       mark
		timedAfter client.Revision
	}{
		"they join an open mark":  {3 * time.Minute, regularPass, mark{After: 5, Age: 3 * time.Minute, Span: 3 * time.Minute}, 5},
		"they get a new mark":     {3*time.Minute + time.Second, regularPass, mark{After: 9}, 5},
		"Trim uses a fresh mark":  {30 * time.Minute, exactPass, mark{After: 12}, 12},
		"Trim uses no stale mark": {58 * time.Minute, exactPass, mark{After: 9}, 5},
	} {
		g := newAgeGuard(storedAgo(c.after), historyUntil(9), time.Hour)
		require.True(t, g.cover(12, c.kind), name)
		require.Equal(t, c.last, *g.lastMark(), name)
		require.Equal(t, c.timedAfter, g.timed.After, name)
	}
}

func TestOnlyTimedRecordsExpire(t *testing.T) {
	noLease := storedGuard{timed: storedAgo(0).timed}
	rewritten := storedAgo(90 * time.Minute)
	rewritten.marks.ModRevision++
	for name, c := range map[string]struct {
		stored  storedGuard
		newest  client.Revision
		maxAge  time.Duration
		expired client.Revision
	}{
		"no guard":                      {storedGuard{}, 9, time.Hour, 0},
		"the lease has expired":         {noLease, 9, time.Hour, 9},
		"the age was lowered":           {noLease, 9, time.Minute, 9},
		"the age was raised":            {noLease, 9, day, 0},
		"the history was written alone": {noLease, 12, time.Hour, 0},
		"the marks were written alone":  {rewritten, 9, time.Hour, 0},
	} {
		require.Equal(t, c.expired, newAgeGuard(c.stored, historyUntil(c.newest), c.maxAge).expiredUntil(), name)
	}
}
