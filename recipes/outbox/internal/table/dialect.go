package table

import "strconv"

// checkTables is valid in every dialect.
const checkTables = `SELECT o.id, o.seq, o.destination, o.data, o.created_at, o.refused, s.id
	FROM latchkey_outbox o, latchkey_outbox_source s WHERE 1 = 0`

// dialect has the statements for one kind of database. The comments give their parameters and results.
type dialect struct {
	name        string
	placeholder func(position int) string

	probe        string // destination; only this kind of database accepts it
	unsafe       string // → name and value of each setting that breaks the guarantees; may be empty
	insert       string // id, destination, data
	source       string // destination → the database's identity or NULL, if a row waits
	createSource string // identity
	oldest       string // destination, identity, most rows, most bytes → id, data
	deleteIn     string // is followed by a list of placeholders, for ids
	refuse       string // reason, id
	stats        string // destination, destination → refused rows, waiting rows, age in seconds or NULL
}

var dialects = []*dialect{&postgreSQL, &mySQL}

var postgreSQL = dialect{
	name:        "PostgreSQL",
	placeholder: func(position int) string { return "$" + strconv.Itoa(position) },

	probe:  `SELECT id FROM latchkey_outbox WHERE destination = $1 LIMIT 0`,
	insert: `INSERT INTO latchkey_outbox (id, destination, data) VALUES ($1, $2, $3)`,
	source: `SELECT (SELECT id FROM latchkey_outbox_source) FROM latchkey_outbox
		WHERE destination = $1 AND refused IS NULL ORDER BY seq LIMIT 1`,
	createSource: `INSERT INTO latchkey_outbox_source (one, id) VALUES (1, $1) ON CONFLICT DO NOTHING`,
	oldest: `SELECT id, data FROM (
			SELECT id, seq, data, sum(length(data)) OVER (ORDER BY seq) AS total FROM (
				SELECT id, seq, data FROM latchkey_outbox
				WHERE destination = $1 AND refused IS NULL AND $2 = (SELECT id FROM latchkey_outbox_source)
				ORDER BY seq LIMIT $3
			) oldest
		) summed
		WHERE total <= $4 OR total = length(data) ORDER BY seq`,
	deleteIn: `DELETE FROM latchkey_outbox WHERE id IN `,
	refuse:   `UPDATE latchkey_outbox SET refused = $1 WHERE id = $2`,
	stats: `SELECT (SELECT count(*) FROM latchkey_outbox WHERE destination = $1 AND refused IS NOT NULL),
			count(*), date_part('epoch', CURRENT_TIMESTAMP - min(created_at))
		FROM latchkey_outbox WHERE destination = $2 AND refused IS NULL`,
}

var mySQL = dialect{
	name:        "MySQL",
	placeholder: func(int) string { return "?" },

	probe: `SELECT size FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next) WHERE destination = ? LIMIT 0`,
	unsafe: `SHOW SESSION VARIABLES
		WHERE Variable_name IN ('autocommit', 'transaction_isolation', 'tx_isolation') AND Value IN ('OFF', 'READ-UNCOMMITTED')`,
	insert: `INSERT INTO latchkey_outbox (id, destination, data) VALUES (?, ?, ?)`,
	source: `SELECT (SELECT id FROM latchkey_outbox_source) FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next)
		WHERE destination = ? AND refused IS NULL LIMIT 1`,
	createSource: `INSERT IGNORE INTO latchkey_outbox_source (one, id) VALUES (1, ?)`,
	// MySQL copies the columns of a derived table, so data is joined last.
	oldest: `SELECT o.id, o.data FROM (
			SELECT id, seq, size, sum(size) OVER (ORDER BY seq) AS total FROM (
				SELECT id, seq, size FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next)
				WHERE destination = ? AND refused IS NULL AND ? = (SELECT id FROM latchkey_outbox_source)
				ORDER BY seq LIMIT ?
			) oldest
		) summed STRAIGHT_JOIN latchkey_outbox o FORCE INDEX (PRIMARY) ON o.id = summed.id
		WHERE summed.total <= ? OR summed.total = summed.size ORDER BY summed.seq`,
	// A table scan would wait for the rows of every open transaction.
	deleteIn: `DELETE o FROM latchkey_outbox o FORCE INDEX (PRIMARY) WHERE o.id IN `,
	refuse:   `UPDATE latchkey_outbox SET refused = ? WHERE id = ?`,
	stats: `SELECT (SELECT count(*) FROM latchkey_outbox WHERE destination = ? AND refused IS NOT NULL),
			count(*), timestampdiff(MICROSECOND, min(created_at), utc_timestamp(6)) / 1e6
		FROM latchkey_outbox WHERE destination = ? AND refused IS NULL`,
}
