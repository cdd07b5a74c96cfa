// Package outbox enqueues a job or publishes a message exactly if an SQL transaction commits.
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
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Queue.Run], lasts until it succeeds, fails permanently, or its context ends, also through an outage. A
// request, such as [Queue.Stats], gets [client.Config.RequestTimeout] if its context has no deadline.
//
// # Guarantees
//
//   - Relayed once: each committed row becomes one job or message, and no other row does. That holds for any number of
//     relays, however long one of them is paused.
//   - Order: the rows of one queue or topic keep their order within a transaction, and if one was committed before the
//     other was inserted. So enqueue after the write or lock that orders two transactions.
//   - Several databases: any number of databases may feed one queue or topic.
//
// # Failure handling
//
//   - A relay crashes or loses a response: any relay continues, without waiting for a timeout.
//   - An outage of the cluster or the database, a full store, the relay's [queue.WithMaxLength], or a deleted topic: rows
//     wait, which is logged. A deleted queue is created again, as by [queue.Queue.Enqueue].
//   - A [queue.Unique] key or a [pubsub.DedupID] is taken, or a [queue.TTL] has passed: the row is logged and deleted.
//     If the response to that commit is lost, the log says "outbox row may have been dropped".
//   - Rows with a [queue.Window] or a DedupID wait: the window starts when a row is relayed. So a row that was committed
//     outside the window can be deleted as a duplicate, and one that was committed inside can pass. Put the period in the
//     key, and make the window longer than the period plus an outage.
//   - A row is damaged, or the destination refuses its size or options: the column "refused" gets the reason, and later
//     rows pass. Set the column to NULL to try again.
//   - A row's first byte is that of a later format: it and the later rows wait for a relay of a later release.
//   - No process calls Run: each process that has added rows warns once the oldest has waited for 30 seconds.
//   - The database is restored, or fails over to a replica that lags: rows whose deletion is lost are relayed again.
//   - The cluster is restored: what was relayed after the snapshot is lost.
//
// # Limits and keys
//
// Every statement must reach the primary, and commits must be durable.
//
// One cluster must serve the rows of a namespace and name. With relays of two clusters, each row goes to either or to both,
// and nothing reports that. Give each cluster its own database, namespace or names.
//
// Empty both tables in a copy of a database before a relay connects to the copy. Otherwise its waiting rows are relayed
// again. In the same cluster later rows can repeat too, because both databases have the same identity.
//
// An idle relay queries the database at least every 250 ms, and sooner after its own client has added a row. It holds no
// SQL transaction open. Relays and writers count the rows every five seconds, or less often if that is slow.
//
// If PostgreSQL's default isolation level is SERIALIZABLE, a relay can cause serialization failures, which writers must retry.
//
// On PostgreSQL, a sudden backlog drains slowly in two cases: the table is partitioned or behind a view, or a vacuum has left
// only a few rows in a large table. ANALYZE ends that, and autovacuum runs it by default within a minute.
//
// Each row with a unique key or a dedup id costs the relay a read.
//
// Each destination and database have one key under "outbox/"; [docs/internals/keys.md] describes it and the rows.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package outbox
