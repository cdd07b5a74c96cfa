// Package table has the SQL of an outbox. Names and values reach the database only as parameters. Each statement other than
// the insert is a transaction of its own, so a paused process holds no row locks.
package table

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
)

const (
	// destinationBytesMax is what every database can index.
	destinationBytesMax = 2048
	reasonBytesMax      = 1000
)

// Destination returns the value of the column destination. It is ASCII, and differs for different arguments, because the
// escaped name has no slash.
func Destination(namespace, kind, name string) string {
	segments := strings.Split(namespace+kind, "/")
	segments = append(segments, name)
	for i, segment := range segments {
		segments[i] = url.PathEscape(segment)
	}
	return strings.Join(segments, "/")
}

// Table is the rows of one destination. It is safe for concurrent use.
type Table struct {
	db          *sql.DB
	sql         *dialect
	destination string
	plans       plans
}

// Open checks the tables and the connection's settings, and finds the database's dialect.
func Open(ctx context.Context, db *sql.DB, destination string) (*Table, error) {
	if db == nil {
		return nil, errors.New("the database is nil")
	}
	if len(destination) > destinationBytesMax {
		return nil, fmt.Errorf("the escaped namespace and name have %d bytes; the limit is %d", len(destination), destinationBytesMax)
	}
	err := exec(ctx, db, checkTables)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("the database does not respond, or its pool has no free connection: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w (if the tables are missing, create them with outbox.Schema or outbox.MySQLSchema)", err)
	}
	d, err := findDialect(ctx, db, destination)
	if err != nil {
		return nil, err
	}
	t := &Table{db: db, sql: d, destination: destination}
	if err := t.checkSettings(ctx); err != nil {
		return nil, err
	}
	return t, nil
}

func findDialect(ctx context.Context, db *sql.DB, destination string) (*dialect, error) {
	refusals := errors.New("database accepts no dialect")
	for _, d := range dialects {
		err := exec(ctx, db, d.probe, destination)
		if err == nil {
			return d, nil
		}
		refusals = fmt.Errorf("%w; %s: %w", refusals, d.name, err)
	}
	return nil, refusals
}

func (t *Table) checkSettings(ctx context.Context) error {
	if t.sql.unsafe == "" {
		return nil
	}
	type setting struct{ name, value string }
	scan := func(r *sql.Rows, s *setting) error { return r.Scan(&s.name, &s.value) }
	unsafe, err := query(ctx, t.db, scan, t.sql.unsafe)
	if err != nil {
		return fmt.Errorf("read the connection's settings: %w", err)
	}
	if len(unsafe) == 0 {
		return nil
	}
	return fmt.Errorf("the connection's %s is %s; "+
		"an outbox needs autocommit, no sql_safe_updates, and the isolation level READ COMMITTED or higher", unsafe[0].name, unsafe[0].value)
}

// Execer is an SQL transaction.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Insert adds a row in the caller's transaction.
func (t *Table) Insert(ctx context.Context, tx Execer, data []byte) error {
	_, err := tx.ExecContext(ctx, t.sql.insert, rand.Text(), t.destination, data)
	return err
}

// Poll returns "" if no row waits. Otherwise it returns the database's identity, which it creates if necessary.
func (t *Table) Poll(ctx context.Context) (source string, _ error) {
	for range 2 {
		found, err := queryOne(ctx, t.db, scanPoll, t.plans.label(t.sql.poll), t.destination)
		if err != nil {
			return "", err
		}
		t.plans.observe(found.tableBytes)
		if !found.source.Valid || found.source.String != noSource {
			return found.source.String, nil
		}
		if err := exec(ctx, t.db, t.sql.createSource, rand.Text()); err != nil {
			return "", err
		}
	}
	return "", errors.New("latchkey_outbox_source has no id after an insert; every statement must reach the primary")
}

type pollResult struct {
	tableBytes int64
	source     sql.NullString
}

func scanPoll(r *sql.Rows, p *pollResult) error { return r.Scan(&p.tableBytes, &p.source) }

// Row is a committed row.
type Row struct {
	ID   string
	Data []byte
}

// Oldest returns the first waiting rows within both limits, but at least one. It returns none if the database no longer has
// the identity source.
func (t *Table) Oldest(ctx context.Context, source string, rowsMax, bytesMax int) ([]Row, error) {
	scan := func(r *sql.Rows, row *Row) error { return r.Scan(&row.ID, &row.Data) }
	return query(ctx, t.db, scan, t.plans.label(t.sql.oldest), t.destination, source, rowsMax, bytesMax)
}

// Delete deletes rows, which need not exist.
func (t *Table) Delete(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	statement, args := t.sql.delete(ids)
	return exec(ctx, t.db, t.plans.label(statement), args...)
}

// Refuse sets a row aside. The reason is stored as printable ASCII, which every encoding has.
func (t *Table) Refuse(ctx context.Context, id, reason string) error {
	reason = strings.Map(printable, cmp.Or(reason, "no reason given"))
	reason = reason[:min(len(reason), reasonBytesMax)]
	return exec(ctx, t.db, t.plans.label(t.sql.refuse), reason, id)
}

func printable(r rune) rune {
	if r < ' ' || r > '~' {
		return '?'
	}
	return r
}

// Stats has the fields of outbox.Stats, which documents them.
type Stats struct {
	Waiting   int64
	Refused   int64
	OldestAge time.Duration
	// FirstSeq is the column seq of the row that is relayed next, or zero.
	FirstSeq int64
}

// Stats counts the rows.
func (t *Table) Stats(ctx context.Context) (Stats, error) {
	return queryOne(ctx, t.db, scanStats, t.plans.label(t.sql.stats), t.destination, t.destination)
}

func scanStats(r *sql.Rows, stats *Stats) error {
	var seconds sql.NullFloat64
	err := r.Scan(&stats.Refused, &stats.Waiting, &stats.FirstSeq, &seconds)
	stats.OldestAge = time.Duration(max(0, seconds.Float64) * float64(time.Second))
	return err
}
