package outbox_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

func TestRelayProcessesAreKilledAfterEachCommit(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		want := r.commit(b, numbered("row", 3*manyRows)...)
		for len(b.stored()) < len(want) {
			receive(r, r.startRelayProcess(relayConfig{DieAfterCommit: true}).exited)
			require.Greater(r, len(b.stored())+len(r.waiting()), len(want), "some rows are in both places")
		}
		r.drain(b)
		r.requireStored(b, want...)
	})
}

// Guarantee of recipes/outbox: Relayed once.
func TestRelayProcessesArePausedAndKilledUnderLoad(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		orders := r.newOrders()
		orders.startWriter(b)
		orders.startWriter(b)
		survivor := r.startRelayProcess(relayConfig{})
		for range testrun.Size(4, 15, 40) {
			orders.awaitMore(20)
			survivor.signal(syscall.SIGSTOP)
			victim := r.startRelayProcess(relayConfig{})
			orders.awaitMore(20)
			victim.signal(syscall.SIGKILL)
			survivor.signal(syscall.SIGCONT)
		}
		orders.awaitMore(20)
		orders.verify(b)
	})
}

// Guarantee of recipes/outbox: Relayed once.
func TestTheDatabaseIsKilledUnderLoad(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		server, err := database.Start(r.ctx, database.Config{Kind: r.server.Kind})
		require.NoError(r, err)
		r.Cleanup(func() { assert.NoError(r, server.Stop()) })
		r = r.withDatabase(server)
		b := r.queue("mail")
		orders := r.newOrders()
		orders.startWriter(b)
		orders.startWriter(b)
		r.start(b.Run)
		r.start(r.withClient().queue("mail").Run)

		for range testrun.Size(2, 4, 10) {
			orders.awaitMore(50)
			require.NoError(r, server.Kill())
			r.awaitLog(logCannotRelay)
			_, err := b.Stats(r.ctx)
			require.Error(r, err)
			r.await("the pool has dropped its dead connections", func() bool { return r.db.Stats().OpenConnections == 0 })
			require.NoError(r, server.Restart(r.ctx))
		}
		orders.awaitMore(50)
		orders.verify(b)
	})
}

func TestRowsWaitThroughAnOutageOfTheCluster(t *testing.T) {
	onEachDatabase(t, func(r *rig) {
		r = r.withCluster(harness.Latchkey)
		mail := r.queue("mail")
		news := r.topic("news")
		r.start(mail.Run)
		r.start(news.Run)
		orders := r.newOrders()
		orders.startWriter(mail)
		orders.awaitMore(50)

		member := r.cluster.Members[0]
		require.NoError(r, member.Kill())
		r.commit(news, "during")
		r.awaitLog(logCannotRelay)
		require.EqualValues(r, 1, r.stats(news).Waiting)

		require.NoError(r, member.Start(r.ctx))
		orders.verify(mail)
		r.requireStored(news, "during")
		require.Empty(r, orders.failures.all(), "writers do not need the cluster")
	})
}
