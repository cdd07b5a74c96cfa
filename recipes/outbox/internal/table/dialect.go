package table

import (
	"strconv"
	"strings"
)

// checkTables is valid in every dialect.
const checkTables = `SELECT o.id, o.seq, o.destination, o.data, o.created_at, o.refused, s.id
	FROM latchkey_outbox o, latchkey_outbox_source s WHERE 1 = 0`

// dialect has the statements for one kind of database. The comments give their parameters and results.
type dialect struct {
	name string

	probe        string // destination; only this kind of database accepts it
	unsafe       string // → name and value of each setting that an outbox cannot work with; may be empty
	insert       string // id, destination, data
	poll         string // destination → the database's identity or NULL, if a row waits
	createSource string // identity
	oldest       string // destination, identity, most rows, most bytes → id, data
	refuse       string // reason, id
	stats        string // destination, destination → refused rows, waiting rows, age in seconds or NULL

	delete func(n int) string // n ids
}

var dialects = []*dialect{&postgreSQL, &mySQL}

var postgreSQL = dialect{
	name: "PostgreSQL",

	probe:  `SELECT id FROM latchkey_outbox WHERE destination = $1 LIMIT 0`,
	insert: `INSERT INTO latchkey_outbox (id, destination, data) VALUES ($1, $2, $3)`,
	poll: `SELECT (SELECT id FROM latchkey_outbox_source) FROM latchkey_outbox
		WHERE destination = $1 AND refused IS NULL ORDER BY seq LIMIT 1`,
	createSource: `INSERT INTO latchkey_outbox_source (one, id) VALUES (1, $1) ON CONFLICT DO NOTHING`,
	// Without statistics, the planner expects fewer rows than a plain LIMIT, and sorts the whole backlog in each round.
	oldest: `SELECT id, data FROM (
			SELECT id, seq, data, sum(length(data)) OVER (ORDER BY seq) AS total FROM (
				SELECT id, seq, data FROM latchkey_outbox
				WHERE destination = $1 AND refused IS NULL AND $2 = (SELECT id FROM latchkey_outbox_source)
				ORDER BY seq LIMIT (SELECT CAST($3 AS integer))
			) oldest
		) summed
		WHERE total <= $4 OR total = length(data) ORDER BY seq`,
	delete: postgreSQLDelete,
	refuse: `UPDATE latchkey_outbox SET refused = $1 WHERE id = $2`,
	stats: `SELECT (SELECT count(*) FROM latchkey_outbox WHERE destination = $1 AND refused IS NOT NULL),
			count(*), date_part('epoch', CURRENT_TIMESTAMP - min(created_at))
		FROM latchkey_outbox WHERE destination = $2 AND refused IS NULL`,
}

var mySQL = dialect{
	name: "MySQL",

	probe: `SELECT size FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next) WHERE destination = ? LIMIT 0`,
	unsafe: `SHOW SESSION VARIABLES
		WHERE Variable_name IN ('autocommit', 'transaction_isolation', 'tx_isolation') AND Value IN ('OFF', 'READ-UNCOMMITTED')
		OR Variable_name = 'sql_safe_updates' AND Value = 'ON'`,
	insert: `INSERT INTO latchkey_outbox (id, destination, data) VALUES (?, ?, ?)`,
	poll: `SELECT (SELECT id FROM latchkey_outbox_source) FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next)
		WHERE destination = ? AND waiting = 1 LIMIT 1`,
	createSource: `INSERT IGNORE INTO latchkey_outbox_source (one, id) VALUES (1, ?)`,
	// MySQL copies the columns of a derived table, so data is joined last.
	oldest: `SELECT o.id, o.data FROM (
			SELECT id, seq, size, sum(size) OVER (ORDER BY seq) AS total FROM (
				SELECT id, seq, size FROM latchkey_outbox FORCE INDEX (latchkey_outbox_next)
				WHERE destination = ? AND waiting = 1 AND ? = (SELECT id FROM latchkey_outbox_source)
				ORDER BY seq LIMIT ?
			) oldest
		) summed STRAIGHT_JOIN latchkey_outbox o FORCE INDEX (PRIMARY) ON o.id = summed.id
		WHERE summed.total <= ? OR summed.total = summed.size ORDER BY summed.seq`,
	delete: mySQLDelete,
	refuse: `UPDATE latchkey_outbox SET refused = ? WHERE id = ?`,
	stats: `SELECT (SELECT count(*) FROM latchkey_outbox WHERE destination = ? AND waiting = 0),
			count(*), timestampdiff(MICROSECOND, min(created_at), utc_timestamp(6)) / 1e6
		FROM latchkey_outbox WHERE destination = ? AND waiting = 1`,
}

func postgreSQLDelete(n int) string {
	placeholders := make([]string, n)
	for i := range placeholders {
		placeholders[i] = "$" + strconv.Itoa(i+1)
	}
	return `DELETE FROM latchkey_outbox WHERE id IN (` + strings.Join(placeholders, ", ") + `)`
}

// mySQLDelete looks up each id. For a list after IN, MariaDB scans a small table despite FORCE INDEX, and then waits for the
// rows of every open transaction.
func mySQLDelete(n int) string {
	return `DELETE o FROM (SELECT ? AS id` + strings.Repeat(` UNION ALL SELECT ?`, n-1) + `) relayed
		STRAIGHT_JOIN latchkey_outbox o FORCE INDEX (PRIMARY) ON o.id = CONVERT(relayed.id USING ascii) COLLATE ascii_bin`
}
