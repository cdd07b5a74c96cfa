CREATE TABLE IF NOT EXISTS latchkey_outbox (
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
