package table

import "context"

// Homes returns the homes of all destinations.
func (t *Table) Homes(ctx context.Context) ([]string, error) {
	return query(ctx, t.db, scanValue[string], `SELECT home FROM latchkey_outbox_home`)
}

// CreateHome stores the destination's home, unless it has one.
func (t *Table) CreateHome(ctx context.Context, home string) error {
	return t.adviseGrants(exec(ctx, t.db, t.sql.createHome, t.destination, home))
}
