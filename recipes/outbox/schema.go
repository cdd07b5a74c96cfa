package outbox

// Schema has the statements that create the tables in PostgreSQL, unless they exist. Put them in a migration: each
// repetition waits for the open transactions that have added rows, and delays new ones.
// All queues and topics share the tables.
const Schema = `CREATE TABLE IF NOT EXISTS latchkey_outbox (
	id          text PRIMARY KEY,
	seq         bigint GENERATED ALWAYS AS IDENTITY,
	destination text NOT NULL,
	data        bytea NOT NULL,
	created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
	refused     text
);
CREATE INDEX IF NOT EXISTS latchkey_outbox_next ON latchkey_outbox (destination, seq) WHERE refused IS NULL;
CREATE INDEX IF NOT EXISTS latchkey_outbox_refused ON latchkey_outbox (destination) WHERE refused IS NOT NULL;
CREATE TABLE IF NOT EXISTS latchkey_outbox_source (
	one integer PRIMARY KEY CHECK (one = 1),
	id  text NOT NULL
);
`

// MySQLSchema is [Schema] for MySQL and MariaDB, whose driver executes one statement at a time.
var MySQLSchema = []string{
	`CREATE TABLE IF NOT EXISTS latchkey_outbox (
	id          varchar(64) NOT NULL PRIMARY KEY,
	seq         bigint NOT NULL AUTO_INCREMENT UNIQUE,
	destination varchar(2048) NOT NULL,
	data        longblob NOT NULL,
	size        bigint AS (length(data)) STORED,
	created_at  datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
	refused     text CHARACTER SET utf8mb4,
	waiting     boolean AS (refused IS NULL) STORED,
	INDEX latchkey_outbox_next (destination, waiting, seq)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET ascii COLLATE ascii_bin`,
	`CREATE TABLE IF NOT EXISTS latchkey_outbox_source (
	one integer NOT NULL PRIMARY KEY CHECK (one = 1),
	id  varchar(64) NOT NULL
) ENGINE = InnoDB CHARACTER SET ascii COLLATE ascii_bin`,
}
