package backlog

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

type rig struct {
	monitor  *Monitor
	log      logtest.Recorder
	stats    atomic.Pointer[table.Stats] // nil while the database is down
	reported atomic.Pointer[hooks.Backlog]
}

func newRig(t *testing.T) *rig {
	r := &rig{}
	r.stats.Store(&table.Stats{})
	c, _ := fixture.Start(t).ClientWith(client.Config{
		Logger: r.log.Logger(slog.LevelWarn),
		Hooks:  hooks.Set{Backlog: func(b hooks.Backlog) { r.reported.Store(&b) }},
	})
	recipe := &report.Recipe{Name: hooks.Outbox}
	r.monitor = New(Config{Subject: recipe.For(c, "queue/mail"), Measure: r.measure, Go: c.Go})
	return r
}

func (r *rig) measure(context.Context) (table.Stats, error) {
	if stats := r.stats.Load(); stats != nil {
		return *stats, nil
	}
	return table.Stats{}, errors.New("database is down")
}

func TestWriterReportsALateCommitUntilItIsRelayed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.monitor.RowAdded()
		time.Sleep(2 * time.Minute)
		require.Empty(t, r.log.String())

		r.stats.Store(&table.Stats{Waiting: 1, OldestAge: time.Minute})
		time.Sleep(2 * commitExpected)
		require.NotEmpty(t, r.log.Lines("waited too long"))
		require.EqualValues(t, 1, r.reported.Load().Waiting)

		r.stats.Store(&table.Stats{})
		time.Sleep(time.Second)
		require.Contains(t, r.log.Take(), "outbox=queue/mail")
		time.Sleep(2 * time.Minute)
		require.Empty(t, r.log.String(), "no warning follows the recovery")
		require.True(t, r.reported.Load().Ended)

		r.monitor.RowAdded()
		time.Sleep(time.Second)
		require.False(t, r.reported.Load().Ended)
	})
}

func TestMonitorOutlastsErrorsAndEndsWithTheLastRelay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.stats.Store(nil)
		stopFirst := r.monitor.RelayStarted()
		stopSecond := r.monitor.RelayStarted()
		stopFirst()
		time.Sleep(2 * commitExpected)
		require.NotEmpty(t, r.log.Lines("database is down"))
		require.Nil(t, r.reported.Load())

		r.stats.Store(&table.Stats{Waiting: 1, Refused: 2})
		time.Sleep(2 * pauseMin)
		require.EqualValues(t, 2, r.reported.Load().Refused)
		require.NotEmpty(t, r.log.Lines("has refused rows"))

		stopSecond()
		time.Sleep(2 * pauseMin)
		require.True(t, r.reported.Load().Ended)
	})
}

func TestWarningOfOldRowsSaysWhatIsKnownOfTheRelay(t *testing.T) {
	oldFrom := func(seq int64) table.Stats { return table.Stats{Waiting: 100, OldestAge: tooOld, FirstSeq: seq} }
	young := table.Stats{Waiting: 100, FirstSeq: 5}
	for name, test := range map[string]struct {
		relaysHere    bool
		before, after table.Stats
		want          string
	}{
		"rows stay":                         {false, young, oldFrom(5), relayUnknown},
		"rows stay beside a relay":          {true, young, oldFrom(5), relayIsHere},
		"another process moves rows":        {false, young, oldFrom(6), relayIsSlow},
		"this process moves rows":           {true, young, oldFrom(6), relayIsSlow},
		"a long transaction commits":        {false, table.Stats{}, oldFrom(5), relayUnknown},
		"an earlier row is committed later": {false, young, oldFrom(4), relayUnknown},
		"a relay starts with old rows":      {true, oldFrom(5), oldFrom(5), relayIsHere},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.stats.Store(&test.before)
				if test.relaysHere {
					defer r.monitor.RelayStarted()()
				}
				r.monitor.RowAdded()
				time.Sleep(pauseMin / 2)
				r.stats.Store(&test.after)
				time.Sleep(pauseMin)
				require.Len(t, r.log.Lines("outbox rows have waited too long"), 1)
				require.Contains(t, r.log.String(), test.want)
			})
		})
	}
}

func TestProgressBeforeAnOutageIsNotReportedAsARelay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.stats.Store(&table.Stats{Waiting: 100, FirstSeq: 5})
		r.monitor.RowAdded()
		time.Sleep(pauseMin / 2)
		r.stats.Store(nil)
		time.Sleep(10 * time.Minute)
		r.stats.Store(&table.Stats{Waiting: 99, OldestAge: 10 * time.Minute, FirstSeq: 6})
		time.Sleep(pauseMin)
		require.Contains(t, r.log.String(), relayUnknown)
	})
}

func TestShortProgramWarnsBeforeItsClientCloses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.monitor.conf.Measure = func(ctx context.Context) (table.Stats, error) {
			time.Sleep(100 * time.Millisecond)
			return table.Stats{Waiting: 1, OldestAge: time.Hour}, ctx.Err()
		}
		r.monitor.RowAdded()
		require.NoError(t, r.monitor.conf.Subject.Client.Close())
		require.NotEmpty(t, r.log.Lines("waited too long"))
	})
}
