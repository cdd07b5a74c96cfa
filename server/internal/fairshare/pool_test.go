package fairshare

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

var testCaps = Amounts{Calls: 50_000, Streams: 30_000, Events: 20_000, Work: 10_000, Watches: 1000, Leases: 1000, Connections: 1000}

// fill takes all that the account can get of a kind.
func fill(a *Account, k Kind) *Hold {
	h := a.Hold(k)
	for n := int64(1 << 20); n > 0; {
		if !h.Grow(n) {
			n /= 2
		}
	}
	return &h
}

// startTake begins a Take and lets it run until it waits. The channel gets its outcome.
func startTake(ctx context.Context, a *Account, k Kind, n int64) (*Hold, chan error) {
	h, done := a.Hold(k), make(chan error, 1)
	go func() { done <- h.Take(ctx, n) }()
	synctest.Wait()
	return &h, done
}

// Guarantee of server: Memory and load.
func TestPoolLeavesRoomForOthers(t *testing.T) {
	for k := range kinds {
		p := New(Config{Caps: testCaps})
		first := fill(p.NewAccount(AccountConfig{}), k)
		require.Equal(t, testCaps[k]*4/5, first.Amount(), k)
		for range 3 {
			require.Positive(t, fill(p.NewAccount(AccountConfig{}), k).Amount(), k)
		}
		require.Equal(t, testCaps[k], fill(New(Config{Caps: testCaps}).NewAccount(AccountConfig{Sole: true}), k).Amount(), k)
		require.EqualValues(t, 7, fill(New(Config{Caps: testCaps}).NewAccount(AccountConfig{Ceiling: 7}), k).Amount(), k)
	}
}

func TestStreamsAndEventsLeaveRoomForTheirAccountsCalls(t *testing.T) {
	p := New(Config{Caps: testCaps})
	a := p.NewAccount(AccountConfig{})
	fill(a, Streams)
	fill(a, Events)
	require.Equal(t, a.Max(Calls), fill(a, Calls).Amount())
	require.Equal(t, testCaps.Memory()*4/5, p.Used().Memory())
}

func TestGrowBesideCountsWhatIsStoredAndWhatIsUnderWay(t *testing.T) {
	p := New(Config{Caps: testCaps})
	large, small := p.NewAccount(AccountConfig{}).Hold(Leases), p.NewAccount(AccountConfig{}).Hold(Leases)
	stored := func(own, all int64) func() (int64, int64) {
		return func() (int64, int64) { return own, all }
	}
	require.True(t, large.GrowBeside(1, stored(799, 799)))
	require.False(t, large.GrowBeside(1, stored(799, 799)))
	require.True(t, small.GrowBeside(1, stored(0, 998)))
	require.False(t, small.GrowBeside(1, stored(0, 998)))
}

func TestAccountsTakeTurns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := New(Config{Caps: testCaps})
		a, b := p.NewAccount(AccountConfig{}), p.NewAccount(AccountConfig{})
		running := fill(a, Work)
		a1, a1Done := startTake(t.Context(), a, Work, 6000)
		_, a2Done := startTake(t.Context(), a, Work, 6000)
		b1, b1Done := startTake(t.Context(), b, Work, 6000)

		running.Release()
		require.NoError(t, <-a1Done)
		a1.Release()
		require.NoError(t, <-b1Done)
		require.Empty(t, a2Done)
		b1.Release()
		require.NoError(t, <-a2Done)
	})
}

func TestSmallAmountsPassAWaiterOnlySoFar(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := New(Config{Caps: testCaps})
		a := p.NewAccount(AccountConfig{})
		running, small := a.Hold(Work), a.Hold(Work)
		running.Resize(5000)
		ctx, cancel := context.WithCancel(t.Context())
		_, done := startTake(ctx, a, Work, 4000)
		for range a.Max(Work) / passDivisor / 100 {
			require.True(t, small.TryTake(100))
			small.Release()
		}
		require.False(t, small.TryTake(100))
		newcomer := p.NewAccount(AccountConfig{}).Hold(Work)
		require.True(t, newcomer.TryTake(2000), "it holds less than the account that waits")

		_, behind := startTake(t.Context(), a, Work, 1000)
		require.Empty(t, behind)
		cancel()
		require.ErrorIs(t, <-done, context.Canceled)
		require.NoError(t, <-behind)
	})
}

func TestWaiterThatCannotFitBesideStreamsIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := New(Config{Caps: testCaps})
		a, b := p.NewAccount(AccountConfig{}), p.NewAccount(AccountConfig{})
		fill(b, Calls)
		_, done := startTake(t.Context(), a, Calls, a.Max(Calls))
		require.False(t, p.Starved(Calls).Blames(b), "it has only begun to wait")
		require.True(t, p.Starved(Calls).Blames(b))

		fill(b, Streams)
		require.False(t, p.Starved(Calls).Blames(b))
		require.ErrorIs(t, <-done, ErrNoRoom)
	})
}

func TestRefusalsAreCountedAndLoggedRarely(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log logtest.Recorder
		p := New(Config{Caps: testCaps, Logger: log.Logger(slog.LevelInfo)})
		a, b, full := p.NewAccount(AccountConfig{Name: "a"}), p.NewAccount(AccountConfig{Name: "b"}), errors.New("full")
		for range 100 {
			require.Same(t, full, a.Refuse(Watches, 1, full))
		}
		require.Error(t, b.Refuse(Calls, 4096, full))
		time.Sleep(logInterval)
		require.Error(t, a.Refuse(Watches, 1, full))

		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		require.Len(t, lines, 3)
		require.Contains(t, lines[0], "user=a kind=watches amount=1 refusals=1 ")
		require.Contains(t, lines[1], `user=b kind="call memory" amount=4096 refusals=1 `)
		require.Contains(t, lines[2], "user=a kind=watches amount=1 refusals=100 ")
		require.EqualValues(t, 101, a.Refusals())
		require.EqualValues(t, 102, p.Refusals())
	})
}
