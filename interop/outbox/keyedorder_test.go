package outbox_test

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// keyChange adds a row for the unique key "k".
type keyChange func(b queueBox, tx *sql.Tx, value string) error

func enqueueWith(opts ...queue.EnqueueOption) keyChange {
	return func(b queueBox, tx *sql.Tx, value string) error {
		return b.Enqueue(b.rig.ctx, tx, []byte(value), opts...)
	}
}

func cancelKey(b queueBox, tx *sql.Tx, _ string) error { return b.CancelUnique(b.rig.ctx, tx, "k") }

// Guarantee of recipes/outbox: Commit order.
func TestChangesOfAKeyFollowTheirCommits(t *testing.T) {
	replace := enqueueWith(queue.Unique("k"), queue.Replace())
	windowed := enqueueWith(queue.Unique("k", queue.Window(time.Hour)))
	type outcomes map[string][]string // the jobs that stay, by the transaction that commits first
	cases := []struct {
		name       string
		slow, fast keyChange
		want       outcomes
	}{
		{"replace and replace", replace, replace, outcomes{"slow": {"fast"}, "fast": {"slow"}}},
		{"replace and cancel", replace, cancelKey, outcomes{"fast": {"slow"}}},
		{"cancel and replace", cancelKey, replace, outcomes{"slow": {"fast"}}},
		{"window and window", windowed, windowed, outcomes{"slow": {"slow"}, "fast": {"fast"}}},
		{"window and cancel", windowed, cancelKey, outcomes{"fast": {"slow"}}},
	}
	onEachDatabase(t, func(r *rig) {
		for _, c := range cases {
			r.run(c.name, func(r *rig) {
				b := r.queue("mail")
				changes := map[string]keyChange{"slow": c.slow, "fast": c.fast}
				order := r.overtake(func(tx *sql.Tx, value string) error { return changes[value](b, tx, value) })
				r.drain(b)
				r.requireStored(b, c.want[order[0]]...)
			})
		}
	})
}

// Guarantee of recipes/outbox: Changes of a key.
func TestConcurrentWritersLeaveTheRemindersThatTheDatabaseHas(t *testing.T) {
	const appointments = 3
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		r.exec("CREATE TABLE appointments (id integer PRIMARY KEY, reminder text)")
		for id := range appointments {
			r.exec("INSERT INTO appointments (id) VALUES (?)", id)
			b.cancel(fmt.Sprint(id)) // see the rollback of a key's first use
		}
		r.start(b.Run)
		r.start(r.withClient().queue("mail").Run)
		for round := range testrun.Size(5, 40, 200) {
			var writers sync.WaitGroup
			for i, value := range numbered(fmt.Sprint(round, "-"), 8) {
				writers.Go(func() { assert.NoError(r, r.reschedule(b, rand.N(appointments), value, i%4 != 0)) })
			}
			writers.Wait()
			r.awaitWaiting(0)
			r.requireStored(b, r.column("SELECT reminder FROM appointments WHERE reminder IS NOT NULL")...)
		}
	})
}

// reschedule moves or cancels an appointment's reminder several times, and then stores the last one in the appointment.
func (r *rig) reschedule(b queueBox, id int, value string, commit bool) error {
	tx, err := r.db.BeginTx(r.ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	key := fmt.Sprint(id)
	var literal string
	for i := range 1 + rand.N(3) {
		if rand.N(3) == 0 {
			literal = "NULL"
			err = b.CancelUnique(r.ctx, tx, key)
		} else {
			reminder := value + strings.Repeat("+", i)
			literal = "'" + reminder + "'"
			err = b.Enqueue(r.ctx, tx, []byte(reminder), queue.Unique(key), queue.Replace(), queue.Delay(time.Hour))
		}
		if err != nil {
			return err
		}
	}
	_, err = tx.ExecContext(r.ctx, fmt.Sprintf("UPDATE appointments SET reminder = %s WHERE id = %d", literal, id))
	if err != nil || !commit {
		return err
	}
	return tx.Commit()
}

func TestRowsDeleteOrVoidAllLettersOfTheirKey(t *testing.T) {
	const letters = 11 // more than one transaction deletes
	onEachDatabase(t, func(r *rig) {
		b := r.queue("mail")
		for _, key := range []string{"moved", "canceled"} {
			for range letters {
				id, err := b.jobs.Enqueue(r.ctx, []byte("dead"), queue.Unique(key))
				require.NoError(r, err)
				require.NoError(r, b.jobs.Bury(r.ctx, id))
			}
		}
		b.commit("new", queue.Unique("moved"), queue.Replace())
		b.cancel("canceled")
		r.drain(b)

		_, err := b.jobs.GetUnique(r.ctx, "canceled")
		require.ErrorIs(r, err, queue.ErrNotFound)
		redriven, err := b.jobs.Redrive(r.ctx, queue.Filter{State: queue.Dead})
		require.NoError(r, err)
		require.Zero(r, redriven)
		require.Empty(r, collect(r, b.jobs.Items(r.ctx, queue.Filter{State: queue.Dead})))
		r.requireStored(b, "new")
	})
}
