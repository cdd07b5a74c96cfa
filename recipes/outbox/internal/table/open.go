package table

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// checkTables is valid in every dialect.
const checkTables = `SELECT concat(o.id, o.seq, o.destination, o.data, o.created_at, o.refused, s.id, h.destination, h.home)
	FROM latchkey_outbox o, latchkey_outbox_source s, latchkey_outbox_home h WHERE 1 = 0`

// session is what messages say about the pool's connections.
type session struct {
	user     string
	database sql.NullString
}

// Open finds the database's dialect, and checks the schema, the grants and the connection's settings. schemas has the
// statements that an error advises, by their names in package outbox.
func Open(ctx context.Context, db *sql.DB, destination string, schemas map[string][]string) (*Table, error) {
	if db == nil {
		return nil, errors.New("the database is nil")
	}
	if len(destination) > destinationBytesMax {
		return nil, fmt.Errorf("the escaped namespace and name have %d bytes; the limit is %d", len(destination), destinationBytesMax)
	}
	err := exec(ctx, db, `SELECT 1`)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("the database does not respond, or its pool has no free connection: %w", err)
	}
	if err != nil {
		return nil, err
	}
	t := &Table{db: db, destination: destination}
	if err := t.findDialect(ctx); err != nil {
		return nil, err
	}
	if err := t.checkSettings(ctx); err != nil {
		return nil, err
	}
	err = t.checkSchema(ctx)
	if err != nil && ctx.Err() == nil {
		err = t.adviseSchema(err, schemas[t.sql.schemaName])
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

func (t *Table) findDialect(ctx context.Context) error {
	scan := func(r *sql.Rows, s *session) error { return r.Scan(&s.user, &s.database) }
	refusals := errors.New("database accepts no dialect")
	for _, d := range dialects {
		found, err := queryOne(ctx, t.db, scan, d.session, t.destination)
		if err == nil {
			t.sql = d
			t.session = found
			return nil
		}
		refusals = fmt.Errorf("%w; %s: %w", refusals, d.name, err)
	}
	return refusals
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

func (t *Table) checkSchema(ctx context.Context) error {
	for _, check := range t.sql.checks {
		flaws, err := query(ctx, t.db, scanValue[string], check)
		if err != nil {
			return err
		}
		if len(flaws) > 0 {
			return errors.New(strings.Join(flaws, "; "))
		}
	}
	return nil
}
