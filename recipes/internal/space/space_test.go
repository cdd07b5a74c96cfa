package space

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

const quota = 100 << 20

type fakeStore struct {
	usage client.Usage
	err   error
	hangs bool
	asked int
}

func (s *fakeStore) Usage(ctx context.Context) (client.Usage, error) {
	s.asked++
	switch {
	case s.hangs:
		<-ctx.Done()
		return client.Usage{}, ctx.Err()
	case s.err != nil:
		return client.Usage{}, s.err
	}
	return s.usage, nil
}

// guardOf returns a guard of a store, whose keys are below no quota and cannot be measured.
func guardOf(s usageReporter, log *slog.Logger) *Guard {
	return &Guard{store: newStoreMeter(s, log), prefixes: new(fakeQuotas).meter()}
}

// Guarantee of server: Producers.
func TestManyProducersStopBeforeTheQuota(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size = 1 << 10
		store := &fakeStore{usage: client.Usage{Quota: quota}}
		guards := make([]*Guard, 64)
		for i := range guards {
			guards[i] = guardOf(store, discard)
		}
		for admitted := true; admitted; {
			admitted = false
			for _, g := range guards {
				if g.Admit(t.Context(), size) == nil {
					store.usage.Used += size
					admitted = true
				}
			}
			require.Less(t, store.usage.Used, int64(quota*97/100))
		}
		require.Greater(t, store.usage.Used, int64(quota*89/100))
		require.ErrorIs(t, guards[0].Admit(t.Context(), size), client.ErrNoSpace)

		store.usage.Used = 0
		require.NoError(t, guards[0].Admit(t.Context(), size), "freed space is seen at once")
	})
}

// laggingStore shows a write, at one and a half times its size, only after the next 100 ms have passed.
type laggingStore struct {
	times []time.Time
	size  int64
}

func (s *laggingStore) Usage(context.Context) (client.Usage, error) {
	seen, _ := slices.BinarySearchFunc(s.times, time.Now().Add(-100*time.Millisecond), time.Time.Compare)
	return client.Usage{Used: int64(seen) * s.size * 3 / 2, Quota: quota}, nil
}

func TestProducerDoesNotOutrunTheMeasurement(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := &laggingStore{size: 256 << 10}
		for g := guardOf(store, discard); g.Admit(t.Context(), int(store.size)) == nil; <-time.After(100 * time.Microsecond) {
			store.times = append(store.times, time.Now())
		}
		require.InDelta(t, quota*90/100, int64(len(store.times))*store.size*3/2, quota/100)
	})
}

func TestOtherWritersAreSeenWithinASecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := &fakeStore{usage: client.Usage{Quota: quota}}
		g := guardOf(store, discard)
		for range 100 {
			require.NoError(t, g.Admit(t.Context(), 100))
		}
		require.Equal(t, 1, store.asked)
		store.usage.Used = quota * 91 / 100
		<-time.After(maxAge)
		require.ErrorIs(t, g.Admit(t.Context(), 100), client.ErrNoSpace)
		require.NoError(t, g.Admit(Draining(t.Context()), 100))
		require.ErrorIs(t, g.Admit(Draining(t.Context()), quota*4/100), client.ErrNoSpace)

		store.usage.Used = quota
		<-time.After(maxAge)
		replacing := Replacing(t.Context(), Job{Size: 100})
		require.NoError(t, g.Admit(replacing, 100))
		require.ErrorIs(t, g.Admit(replacing, 1), client.ErrNoSpace)
	})
}

func TestUnknownUsageAdmitsEverything(t *testing.T) {
	for name, c := range map[string]struct {
		store fakeStore
		asked int
	}{
		"no quota":          {fakeStore{usage: client.Usage{Used: quota}}, 10},
		"permission denied": {fakeStore{err: client.ErrPermissionDenied}, 1},
		"unavailable":       {fakeStore{err: client.ErrUnavailable}, 10},
		"no response":       {fakeStore{hangs: true}, 10},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g := guardOf(&c.store, discard)
				for range 10 {
					require.NoError(t, g.Admit(t.Context(), quota))
					require.NoError(t, g.Admit(t.Context(), quota))
					<-time.After(maxAge)
				}
				require.Equal(t, c.asked, c.store.asked)
			})
		})
	}
}

var discard = slog.New(slog.DiscardHandler)

func TestUnknownQuotaIsLoggedOnce(t *testing.T) {
	for _, c := range []struct {
		store    fakeStore
		warnings int
	}{
		{fakeStore{usage: client.Usage{Quota: quota}}, 0},
		{fakeStore{err: client.ErrUnavailable}, 0},
		{fakeStore{}, 1},
		{fakeStore{err: client.ErrPermissionDenied}, 1},
	} {
		bubble.Test(t, func(t *testing.T) {
			var log logtest.Recorder
			g := guardOf(&c.store, log.Logger(slog.LevelInfo))
			for range 3 {
				require.NoError(t, g.Admit(t.Context(), 1))
				<-time.After(unknownAge)
			}
			require.Equal(t, c.warnings, strings.Count(log.String(), "producers cannot stop"))
			require.NotContains(t, log.String(), "level=WARN", "a healthy program logs nothing by default")
		})
	}
}
