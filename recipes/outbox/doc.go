// Package outbox enqueues a job or publishes a message if, and only if, an SQL transaction commits.
//
//	mail, err := outbox.OpenQueue(ctx, db, q)
//	go mail.Run(ctx) // in any number of processes
//	err = mail.Enqueue(ctx, tx, Mail{To: "ada@example.org"})
//
// [Queue.Enqueue] inserts a row in the caller's transaction. [Queue.Run] is a relay: it moves committed rows to the queue.
// The database is PostgreSQL with the tables of [Schema], or MySQL or MariaDB with those of [MySQLSchema].
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/outbox.md.
//
// All of this package is part of Latchkey's core, which gets new features. See [Core and extras].
//
// # Waits and requests
//
// Each call that reaches the cluster is either a wait or a request. A wait, such as [Queue.Run], continues through an
// outage. It lasts until it succeeds, it fails permanently, or its context ends. A request, such as [Queue.Stats], times out
// after [client.Config.RequestTimeout] if its context has no deadline.
//
// # Guarantees
//
//   - Relayed once: each committed row becomes one job or message, and a row that was rolled back becomes none. That holds
//     for any number of relays (calls of Run), however long one of them is paused.
//   - Order: two rows for the same queue or topic keep their order if they belong to one transaction, or if the first was
//     committed before the second was inserted.
//   - Commit order: two rows for the same queue or topic follow the order of their commits if they share a [queue.Group],
//     a [queue.Unique] key, a [pubsub.Key] or a [pubsub.DedupID]. On PostgreSQL, that excludes transactions that share no
//     lock and commit at the same moment, and those that run SET CONSTRAINTS ALL IMMEDIATE.
//   - One home: the rows for a queue or topic are relayed from one database to one cluster, and not from a copy of that
//     database or to another cluster. "Limits and keys" lists the copies that Run cannot notice.
//   - Changes of a key: rows that enqueue with a [queue.Unique] key, [queue.Replace] its job or cancel it with
//     [Queue.CancelUnique] take effect in their order, each once. A row with Replace whose [queue.TTL] has passed still cancels.
//   - Windows: a row with a [queue.Window] or a [pubsub.DedupID] is a duplicate of another row only if the two were inserted
//     less than a window apart, by the clocks of their writers. That holds however long the rows have waited.
//   - Several databases: any number of databases may feed one queue or topic.
//
// # Failure handling
//
//   - A relay (a call of Run) crashes or loses a response: any running relay continues the work, without waiting for a
//     timeout.
//   - The rows cannot be moved to their queue or topic for now: they wait in the table, and Run logs why. The cause can be
//     an outage of the cluster or the database, a full store, or a deleted topic. Rows also wait while their queue is at
//     its maximum length, as set with [queue.WithMaxLength] in the process that calls Run. A deleted queue does not make
//     rows wait: Run creates it again, as [queue.Queue.Enqueue] would.
//   - A row's [queue.Unique] key or [pubsub.DedupID] marks it as a duplicate, or its [queue.TTL] has passed: the row
//     becomes no job or message. Run deletes the row, and logs "outbox row was dropped". If a lost response from the
//     cluster leaves Run unsure of the outcome, Run logs "outbox row may have been dropped" instead.
//   - Two rows with the same [queue.Window] key or DedupID are relayed more than a window apart: both are accepted, even if
//     they were inserted together.
//   - A row is damaged, or the queue or topic refuses its size or its options: Run writes the reason into the row's column
//     "refused", and continues with later rows. To try that row again, set the column to NULL.
//   - A newer release of Latchkey has written a row in a format that this release cannot read: that row and all later rows
//     for its queue or topic wait until a process with the newer release calls Run. The first byte of the column "data"
//     gives the format. So a row in which that byte is damaged can look like a row in a newer format, and then blocks the
//     later rows too.
//   - A row has its queue's first [queue.Tenant] while a worker of release 0.8.0 or earlier runs: that row and all later rows
//     for the queue wait until the worker has stopped. Run logs its host and process.
//   - No process calls Run: each process that has added rows logs a warning once the oldest row has waited for 30 seconds.
//   - The database is a copy, was restored from a dump or went through pg_upgrade, or Run uses another cluster than the
//     first relay did: the rows wait, and Run logs the SQL that resolves it.
//   - The database goes back in time, by a restore or a failover to a replica that lags: rows that Run had already moved to
//     the cluster and deleted can reappear. Their jobs or messages are then enqueued or published again.
//   - The cluster is restored: the jobs and messages that Run moved to the cluster after the snapshot was taken are lost.
//
// # Limits and keys
//
// Every SQL statement of the outbox must reach the primary database. So do not connect to a replica, or through a proxy that
// sends reads to a replica. Do not turn off durable commits.
//
// To feed several clusters from one database, give each its own namespace, or its own queue and topic names.
//
// Run does not notice a copy of the database that feeds the same cluster, if it is a physical clone of PostgreSQL, or has
// the same name on MySQL. Such a copy looks like a failover. Empty its tables latchkey_outbox, latchkey_outbox_source and
// latchkey_outbox_home before any process calls Run on it. Otherwise rows can be delivered twice.
//
// On PostgreSQL, a commit updates each row with a group or key, and the later rows of its transaction. On MySQL, adding
// such a row locks its group and keys until the transaction ends, which can deadlock like any row lock. Run deletes the rows
// of those locks after a minute or two without use.
//
// While Run is idle, it queries the database at least every 250 ms. Run queries sooner if its own process has added a row,
// using the same [client.Client]. Run keeps no SQL transaction open. Processes that call Run or add rows also run a query
// every five seconds to count the waiting rows. They run that query less often if it is slow.
//
// If PostgreSQL's default isolation level is SERIALIZABLE, the statements of Run can cause serialization failures in your
// transactions. Your program must retry those transactions.
//
// On PostgreSQL, Run can be slow to move a sudden backlog of rows. That happens if the outbox table is partitioned, if it
// is accessed through a view, or if a vacuum has left only a few rows in a large outbox table. Run ANALYZE on the table to
// restore the speed. By default, autovacuum runs ANALYZE within a minute.
//
// For each row with a [queue.Unique] key or a [pubsub.DedupID], Run makes one more read of the cluster, or two if a
// window holds the key. A row that replaces or cancels needs up to four.
//
// The cluster has two keys under "outbox/" for each pair of a database and a queue or topic. [docs/internals/keys.md]
// describes those keys and the rows.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package outbox
