package lock_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// In virtual time, an hour has five seconds.
const (
	hour = 5 * time.Second
	day  = 24 * hour
)

// rareHeartbeats saves CPU time while days pass.
func rareHeartbeats(c *server.Config) { c.HeartbeatInterval = time.Second }

// runs reports whether a call with the period runs its function, which takes d.
func runs(t *testing.T, c *client.Client, period, d time.Duration) bool {
	err := lock.New(c, "job").OncePer(period).Do(t.Context(), func(context.Context, *lock.Held) error {
		bubble.Sleep(d)
		return nil
	})
	if err != nil && !errors.Is(err, lock.ErrSkipped) {
		t.Error(err)
	}
	return err == nil
}

// shiftRun changes the last run's time, as if its host's clock had been ahead by d.
func shiftRun(t *testing.T, c *client.Client, d time.Duration) {
	kv, err := c.GetOne(t.Context(), "job.once")
	require.NoError(t, err)
	var record struct{ At time.Time }
	require.NoError(t, json.Unmarshal(kv.Value, &record))
	value := strings.Replace(string(kv.Value), record.At.Format(time.RFC3339Nano), record.At.Add(d).Format(time.RFC3339Nano), 1)
	_, err = c.Put(t.Context(), kv.Key, []byte(value), client.WithLease(kv.Lease))
	require.NoError(t, err)
}

// Guarantee of recipes/lock: Periods.
func TestOnceFollowsASchedule(t *testing.T) {
	t.Parallel()
	const ms, years = time.Millisecond, 10 * 365 * 24 * time.Hour
	type call struct {
		at, period time.Duration // a period of zero is a day
		skew       time.Duration // of this host's clock
		runs       bool
	}
	for name, calls := range map[string][]call{
		"hosts on both sides of midnight": {{at: day - 50*ms, runs: true}, {at: day + 50*ms}, {at: 2*day - 50*ms, runs: true}, {at: 2*day + 50*ms}},
		"a second earlier each night":     {{runs: true}, {at: day - time.Second, runs: true}, {at: 2*day - 2*time.Second, runs: true}},
		"daylight saving": {
			{runs: true}, {at: day - hour, runs: true}, {at: 2*day - hour, runs: true},
			{at: 3*day - hour, runs: true}, {at: 3 * day}, {at: 4 * day, runs: true}, {at: 5*day - hour, runs: true},
		},
		"early runs do not add up": {{runs: true}, {at: 21 * hour}, {at: 22 * hour, runs: true}, {at: 44 * hour}, {at: 46 * hour, runs: true}},
		"what a late start owes fades": {
			{at: 2 * hour, runs: true}, {at: day, runs: true}, {at: 2 * day, runs: true}, {at: 3 * day, runs: true},
			{at: 4 * day, runs: true}, {at: 5*day - 2*hour, runs: true},
		},
		"missed nights are not made up": {{runs: true}, {at: 3 * day, runs: true}, {at: 3*day + hour}},
		"a shorter period":              {{runs: true}, {at: hour, period: 2 * hour}, {at: 2 * hour, period: 2 * hour, runs: true}},
		"a longer period":               {{period: 2 * hour, runs: true}, {at: hour}, {at: 2 * hour, runs: true}, {at: 5 * hour}},
		"a clock in the future":         {{skew: years, runs: true}, {at: 20 * hour}, {at: 23 * hour, runs: true}},
		"a clock in the past":           {{skew: -years, runs: true}, {at: ms}, {at: 20 * hour}, {at: 23 * hour, runs: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t, rareHeartbeats)
				c := m.Client()
				midnight := time.Now().Truncate(day).Add(day)
				for _, call := range calls {
					m.Elapse(time.Until(midnight.Add(call.at)))
					if call.period == 0 {
						call.period = day
					}
					require.Equal(t, call.runs, runs(t, c, call.period, 0), "at %v", call.at)
					if call.skew != 0 {
						shiftRun(t, c, call.skew)
					}
				}
				m.Elapse(time.Second)
				leases, err := c.Leases(t.Context())
				require.NoError(t, err)
				require.Len(t, leases, 2, "the session's and the record's")
				m.Elapse(day + 3*hour)
				left, err := c.Get(t.Context(), "", client.Prefix())
				require.NoError(t, err)
				require.Empty(t, left.KVs)
			})
		})
	}
}

// Three hosts start every night, and the first run takes 30 hours.
func TestOnceWithARunLongerThanItsPeriod(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t, rareHeartbeats)
		hosts, start := []*client.Client{m.Client(), m.Client(), m.Client()}, time.Now()
		var mu sync.Mutex // protects ran and skipped
		var ran, skipped []int
		var wg sync.WaitGroup
		for _, length := range []time.Duration{30 * hour, hour} {
			for _, c := range hosts {
				wg.Go(func() {
					list := &skipped
					if runs(t, c, day, length) {
						list = &ran
					}
					mu.Lock()
					defer mu.Unlock()
					*list = append(*list, int(time.Since(start).Round(hour)/hour))
				})
			}
			m.Elapse(day)
		}
		wg.Wait()
		require.Equal(t, []int{30, 31}, ran)
		require.Equal(t, []int{0, 0, 30, 30}, skipped)
	})
}

// A start that has waited for a long run does not move the schedule, and a waiter of a later period is not skipped for it.
func TestOnceRunsEachPunctualStartAfterALongRun(t *testing.T) {
	t.Parallel()
	const period = 20 * time.Second
	for name, tc := range map[string]struct {
		first  time.Duration // the length of the first run
		starts []time.Duration
	}{
		"into the next period":       {first: 26 * time.Second, starts: []time.Duration{period, 2 * period}},
		"until the one after is due": {first: 39 * time.Second, starts: []time.Duration{period, 38500 * time.Millisecond}},
		"beyond a whole period":      {first: 50 * time.Second, starts: []time.Duration{period, 2 * period, 52 * time.Second, 3 * period}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				m := fixture.Start(t)
				ran := make([]bool, len(tc.starts))
				var wg sync.WaitGroup
				for i, at := range tc.starts {
					c := m.Client()
					wg.Go(func() {
						<-time.After(at)
						ran[i] = runs(t, c, period, 0)
					})
				}
				require.True(t, runs(t, m.Client(), period, tc.first))
				wg.Wait()
				require.True(t, ran[0] && ran[len(ran)-1], "%v", ran)
				require.NotContains(t, ran[1:len(ran)-1], true)
			})
		})
	}
}

func TestOnceLimitsACallerThatPolls(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const period, periods = 4 * time.Second, 12
		m := fixture.Start(t)
		c, n := m.Client(), 0
		for end := time.Now().Add(periods*period - period/2); time.Now().Before(end); m.Elapse(period / 50) {
			if runs(t, c, period, 0) {
				n++
			}
		}
		require.Equal(t, periods, n)
	})
}

// A new leader starts the record's lease again. That must not cost a run, and a wrong clock is still reported.
func TestOnceAfterAChangeOfLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		var log logtest.Recorder
		require.True(t, runs(t, newClient(t, cluster, client.Config{}), 24*time.Hour, 0))
		cluster.Stop(0)
		cluster.Restart(0)
		cluster.WaitReady(0)
		c := fixture.NewClient(t, cluster.Endpoints(), client.Config{Logger: log.Logger(slog.LevelInfo)})
		require.False(t, runs(t, c, 24*time.Hour, 0))
		shiftRun(t, c, 1000*time.Hour)
		require.False(t, runs(t, c, 24*time.Hour, 0))
		shiftRun(t, c, -1023*time.Hour) // 23 hours have passed
		require.True(t, runs(t, c, 24*time.Hour, 0))
		require.NoError(t, c.Close())
		require.Equal(t, 1, strings.Count(log.String(), "check the hosts' clocks"))
	})
}

// A restored cluster starts the record's lease again, and may have the same term as the one that recorded the run.
func TestOnceAfterARestore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		c := newClient(t, cluster, client.Config{})
		require.True(t, runs(t, c, 24*time.Hour, 0))
		shiftRun(t, c, -23*time.Hour) // they pass before the restore
		file, err := os.Create(filepath.Join(t.TempDir(), "snapshot"))
		require.NoError(t, err)
		_, err = c.Snapshot(t.Context(), file)
		require.NoError(t, errors.Join(err, file.Close(), c.Close()))
		cluster.Kill(0)
		conf := cluster.Config(0)
		conf.DataDir = filepath.Join(filepath.Dir(conf.DataDir), "restored")
		_, err = server.Restore(server.RestoreConfig{
			Snapshot: file.Name(), Name: conf.Name, DataDir: conf.DataDir, InitialCluster: conf.InitialCluster, AdvertisePeerURLs: conf.ListenPeerURLs,
		})
		require.NoError(t, err)
		cluster.Restart(0)
		cluster.WaitReady(0)
		c = newClient(t, cluster, client.Config{})
		require.True(t, runs(t, c, 24*time.Hour, 0))
		require.False(t, runs(t, c, 24*time.Hour, 0))
	})
}
