package table

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// MySQL runs nothing at a commit. So a transaction locks a row of latchkey_outbox_lock for each key before it inserts, and the
// next transaction with that key gets its seq after the first has ended.
//
// If a lock's row vanishes while transactions wait for it, InnoDB gives them a lock on the gap around it, and two of them
// deadlock. So a row stays while its key is in use, and only the rollback of a key's first use removes one. The schema's
// fences, which have no used_at, confine such a gap to a thousandth of the keys.

const (
	sweepPeriod  = time.Minute
	sweepRowsMax = 1000

	unused       = `used_at < utc_timestamp() - INTERVAL 1 MINUTE`
	selectUnused = `SELECT id FROM latchkey_outbox_lock WHERE id > ? AND ` + unused + ` ORDER BY id LIMIT ?`
	// deleteUnused never waits, so it cannot deadlock with a writer.
	deleteUnused = `DELETE l FROM (
			SELECT id FROM latchkey_outbox_lock WHERE id BETWEEN ? AND ? AND ` + unused + ` LIMIT ? FOR UPDATE SKIP LOCKED
		) old STRAIGHT_JOIN latchkey_outbox_lock l FORCE INDEX (PRIMARY) ON l.id = old.id`
)

// lockID must never change, because processes of different releases share the locks. It is not negative.
func lockID(destination, key string) int64 {
	sum := sha256.Sum256([]byte(destination + " " + key))
	return int64(binary.BigEndian.Uint64(sum[:]) >> 1)
}

// lock makes other transactions with one of the keys wait for tx, if the dialect needs that.
func (t *Table) lock(ctx context.Context, tx Execer, keys []string) error {
	if !t.sql.locksKeys || len(keys) == 0 {
		return nil
	}
	var ids []any
	for _, key := range keys {
		ids = append(ids, lockID(t.destination, key))
	}
	values := strings.Join(slices.Repeat([]string{"(?, utc_timestamp())"}, len(ids)), ", ")
	statement := `INSERT INTO latchkey_outbox_lock (id, used_at) VALUES ` + values + ` ON DUPLICATE KEY UPDATE used_at = utc_timestamp()`
	_, err := tx.ExecContext(ctx, statement, ids...)
	return err
}

// SweepLocks deletes the unused locks of all destinations, now and periodically until ctx ends. It returns at once if the
// dialect has no locks.
func (t *Table) SweepLocks(ctx context.Context, report func(error)) {
	if !t.sql.locksKeys {
		return
	}
	for {
		err := t.sweepLocks(ctx)
		stopped := ctx.Err() != nil || errors.Is(err, ErrClosed)
		if err != nil && !stopped {
			report(t.adviseGrants(err))
		}
		if !backoff.Sleep(ctx, sweepPeriod) {
			return
		}
	}
}

func (t *Table) sweepLocks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sweepPeriod)
	defer cancel()
	last := int64(-1)
	for {
		ids, err := query(ctx, t.db, scanValue[int64], selectUnused, last, sweepRowsMax)
		if err != nil || len(ids) == 0 {
			return err
		}
		last = ids[len(ids)-1]
		if err := exec(ctx, t.db, deleteUnused, ids[0], last, sweepRowsMax); err != nil {
			return err
		}
	}
}
