package outbox_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
	"github.com/latchkey-go/latchkey/recipes/outbox"
)

// backdate makes a row older.
func (r *rig) backdate(id string, hours int) {
	r.Helper()
	r.exec(fmt.Sprintf("UPDATE latchkey_outbox SET created_at = created_at - INTERVAL '%d' HOUR WHERE id = ?", hours), id)
}

// commitBacklog leaves a refused row that is five hours old, and two waiting rows of which one is an hour old.
func (r *rig) commitBacklog(b box) {
	r.commit(b, "refused", "old", "new")
	ids := r.waiting()
	r.backdate(ids[0], 5)
	r.backdate(ids[1], 1)
	r.exec("UPDATE latchkey_outbox SET refused = 'by hand' WHERE id = ?", ids[0])
}

func (r *rig) requireBacklog(stats outbox.Stats) {
	r.Helper()
	require.EqualValues(r, 2, stats.Waiting)
	require.EqualValues(r, 1, stats.Refused)
	require.GreaterOrEqual(r, stats.OldestAge, time.Hour)
	require.Less(r, stats.OldestAge, time.Hour+interoptest.Timeout)
}

func TestStatsInAnyTimeZone(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		east := r.withParameters(r.choose("timezone=EAST-9", "time_zone='%2B09:00'"))
		west := r.withParameters(r.choose("timezone=WEST7", "time_zone='-07:00'"))
		east.commitBacklog(east.queue("mail"))
		for _, reader := range []*rig{r, east, west} {
			r.requireBacklog(r.stats(reader.queue("mail")))
			require.Zero(r, r.stats(reader.queue("other")))
		}
	})
}

func TestAWriterWarnsIfNoRelayRuns(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		r.commitBacklog(open(r))
		writer := r.withClient()
		writer.commit(open(writer), "another")
		writer.awaitLog(logOldRows)
		writer.awaitLog(logHasRefused)
	})
}

func TestAWriterSeesThatAnotherProcessMovesRows(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r.commit(r.queue("mail"), "first", "second")
		writer := r.withClient()
		writer.commit(writer.queue("mail"), "third")
		r.await("the writer has counted the rows", func() bool { return len(writer.hooks.backlogs.all()) > 0 })
		// One statement makes the rows old, and sets the first aside as a relay would.
		r.exec(`UPDATE latchkey_outbox SET created_at = created_at - INTERVAL '1' HOUR,
			refused = CASE WHEN id = ? THEN 'damaged' END`, r.waiting()[0])
		writer.awaitLog(logOldRows + "; a relay is moving them")
	})
}

func TestAStuckRelayReportsItsBacklog(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r.commitBacklog(r.queue("mail"))
		r.replaceData(r.waiting()[0], "\x03")
		relay := r.withClient()
		stop := relay.start(relay.queue("mail").Run)
		relay.awaitLog(logOldRows + "; this process runs a relay")
		backlogs := &relay.hooks.backlogs
		r.await("the backlog is reported", func() bool { return len(backlogs.all()) > 0 })
		first := backlogs.all()[0]
		r.requireBacklog(outbox.Stats{Waiting: first.Waiting, Refused: first.Refused, OldestAge: first.OldestAge})

		stop()
		require.NoError(r, relay.client.Close())
		end := hooks.Backlog{Name: "queue/mail", Series: first.Series, Ended: true}
		r.await("the series has ended", func() bool { return slices.Contains(backlogs.all(), end) })
	})
}

func TestHooksSeeOneSendAndTheHandlerGetsTheTrace(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		tx := r.begin(b)
		require.NoError(r, b.add(context.WithValue(r.ctx, traceKey{}, "writer"), tx, "row"))
		require.NoError(r, tx.Commit())
		require.Equal(r, []hooks.Outcome{hooks.Staged}, r.hooks.sends.all())

		r.start(func(ctx context.Context) error { return b.Run(context.WithValue(ctx, traceKey{}, "relay")) })
		r.awaitWaiting(0)
		require.Len(r, r.hooks.sends.all(), 1)

		var traces events[string]
		r.start(func(ctx context.Context) error {
			return b.consume(ctx, func(_ string, header map[string]string) { traces.add(header[traceHeader]) })
		})
		r.await("the handler has run", func() bool { return len(traces.all()) > 0 })
		require.Equal(r, []string{"writer"}, traces.all())

		require.Error(r, b.add(r.ctx, tx, "after the commit"))
		require.Equal(r, []hooks.Outcome{hooks.Staged, hooks.Failed}, r.hooks.sends.all())
	})
}
