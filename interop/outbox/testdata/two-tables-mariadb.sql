CREATE TABLE IF NOT EXISTS latchkey_outbox (
	id          varchar(64) NOT NULL PRIMARY KEY,
	seq         bigint NOT NULL AUTO_INCREMENT UNIQUE,
	destination varchar(2048) NOT NULL,
	data        longblob NOT NULL,
	size        bigint AS (length(data)) STORED,
	created_at  datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
	refused     text CHARACTER SET utf8mb4,
	waiting     boolean AS (refused IS NULL) STORED,
	INDEX latchkey_outbox_next (destination, waiting, seq)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET ascii COLLATE ascii_bin;
CREATE TABLE IF NOT EXISTS latchkey_outbox_source (
	one integer NOT NULL PRIMARY KEY CHECK (one = 1),
	id  varchar(64) NOT NULL
) ENGINE = InnoDB CHARACTER SET ascii COLLATE ascii_bin;
