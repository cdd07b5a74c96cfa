package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// Guarantee of recipes/outbox: Order.
func TestRowsKeepTheirOrderAcrossRelays(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		want := r.commit(b, numbered("together", manyRows)...)
		r.freeze(open, afterCommit).cancel()
		for range 3 {
			r.start(open(r.withClient()).Run)
		}
		for _, value := range numbered("single", 20) {
			want = append(want, r.commit(b, value)...)
		}
		r.awaitWaiting(0)
		require.Equal(r, want, r.handle(b, len(want)))
	})
}

func TestSeveralWritersAndRelays(t *testing.T) { onEachDestination(t, writeAndRelayConcurrently) }

func writeAndRelayConcurrently(r *rig, open opener) {
	orders := r.newOrders()
	for range 4 {
		b := open(r.withClient())
		r.start(b.Run)
		orders.startWriter(b)
	}
	orders.awaitMore(testrun.Size(100, 1000, 5000))
	orders.verify(open(r))
	require.Empty(r, slices.DeleteFunc(orders.failures.all(), isSerializationFailure), "no writer met a deadlock")
}

// isSerializationFailure recognizes the error with which PostgreSQL may abort any transaction at SERIALIZABLE.
func isSerializationFailure(err error) bool {
	failure, ok := errors.AsType[*pgconn.PgError](err)
	return ok && failure.Code == "40001"
}

// Guarantee of recipes/outbox: Several databases.
func TestTwoDatabasesFeedOneDestination(t *testing.T) { onEachDestination(t, feedFromTwoDatabases) }

// The second database's relay runs while only the receipt keeps the first one's rows from being repeated.
func feedFromTwoDatabases(r *rig, open opener) {
	first := open(r)
	want := r.commit(first, numbered("first", manyRows)...)
	r.freeze(open, afterCommit).cancel()
	require.NotEmpty(r, first.stored())
	require.Len(r, r.waiting(), manyRows)

	other := r.withDatabase(r.server)
	second := open(other)
	want = append(want, other.commit(second, numbered("second", manyRows)...)...)
	other.drain(second)
	r.drain(first)
	r.requireStored(first, want...)
}

func TestOnEtcd(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		r = r.withCluster(harness.Etcd)
		r.run("several writers and relays", func(r *rig) { writeAndRelayConcurrently(r, open) })
		r.run("two databases", func(r *rig) { feedFromTwoDatabases(r, open) })
		r.run("largest payloads", func(r *rig) { relayLargestPayloads(r, open) })
	})
}

func TestAddingRowsAndAnIdleRelayMakeNoRequests(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		var sqlSteps atomic.Int64
		b := r.probed(open, func(_ context.Context, s step) error {
			assert.NotEmpty(r, s.statement, "a request to the cluster")
			sqlSteps.Add(1)
			return nil
		})
		require.NoError(r, r.begin(b, "rolled back").Rollback())
		r.start(b.Run)
		r.await("the relay has polled a few times", func() bool { return sqlSteps.Load() > 12 })
	})
}

func TestRunEndsWithItsClient(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		r.commit(b, "row")
		ended := make(chan error, 1)
		go func() { ended <- b.Run(r.ctx) }()
		r.awaitWaiting(0)
		require.NoError(r, r.client.Close())
		require.ErrorIs(r, receive(r, ended), client.ErrClosed)
	})
}

// lib/pq ignores the context while its connection is silent.
func TestRunEndsWhileTheDriverHangs(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		var hanging atomic.Int64
		b := r.probed(open, func(context.Context, step) error {
			hanging.Add(1)
			<-r.ctx.Done()
			return errLost
		})
		stop := r.start(b.Run)
		r.await("the poll and the count hang", func() bool { return hanging.Load() >= 2 })
		stop()
		require.NoError(r, r.ctx.Err(), "Run has waited for the driver")
	})
}

func TestTheReceiptListsTheLastRows(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		r.commit(b, "row")
		require.Equal(r, []string{r.namespace + "queue/mail"}, r.column("SELECT destination FROM latchkey_outbox"))
		id := r.waiting()[0]
		r.drain(b)

		source := r.column("SELECT id FROM latchkey_outbox_source")[0]
		receipt, err := r.client.GetOne(r.ctx, "outbox/queue+mail/"+source)
		require.NoError(r, err)
		require.JSONEq(r, fmt.Sprintf(`{"outbox":1,"rows":[%q]}`, id), string(receipt.Value))
		require.Zero(r, receipt.Lease)
	})
}
