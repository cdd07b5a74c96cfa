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
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Queue.Run], lasts until it succeeds, fails permanently, or its context ends, also through an outage. A
// request, such as [Queue.Stats], gets [client.Config.RequestTimeout] if its context has no deadline.
//
// # Guarantees
//
//   - Relayed once: each committed row becomes one job or message, and a row that was rolled back becomes none. That holds
//     for any number of relays, however long one of them is paused.
//   - Order: two rows for the same queue or topic keep their order if they belong to one transaction, or if the first was
//     committed before the second was inserted. So if a write or a lock orders two transactions, call Enqueue after that statement.
//   - Several databases: any number of databases may feed one queue or topic.
//
// # Failure handling
//
//   - A relay crashes or loses a response: any relay continues its work, without waiting for a timeout.
//   - The rows cannot be relayed for now: they wait in the table, and the relay logs why. The cause can be an outage of the
//     cluster or the database, a full store, a queue at the relay's [queue.WithMaxLength], or a deleted topic. A deleted queue is
//     created again, as [queue.Queue.Enqueue] would do.
//   - A row is a duplicate by its [queue.Unique] key or its [pubsub.DedupID], or its [queue.TTL] has passed: the relay logs the
//     row and deletes it. If the relay has lost the cluster's response, it logs "outbox row may have been dropped" instead.
//   - Rows with a [queue.Window] or a DedupID have waited: their window for duplicates starts only when the first row is relayed.
//     So a row that was committed long after the first can be deleted as a duplicate. A row that was committed soon after the
//     first can also pass as new. To get one job for each period, such as a day, put the period into the key. Then make the
//     window longer than the period plus your longest outage.
//   - A row is damaged, or the queue or topic refuses its size or its options: the relay writes the reason into the row's column
//     "refused", and continues with later rows. To try that row again, set the column to NULL.
//   - A row has the format of a later release: that row and all later rows wait for a relay of that release.
//   - No process calls Run: each process that has added rows logs a warning once the oldest row has waited for 30 seconds.
//   - The database is restored, or fails over to a replica that lags: rows that were already relayed can reappear, and are then
//     relayed again.
//   - The cluster is restored: the jobs and messages that were relayed after the snapshot was taken are lost.
//
// # Limits and keys
//
// Connect to the primary database, not to a replica, and do not turn off durable commits.
//
// All relays for one namespace and name must use the same cluster. If they use two clusters, each row goes to either cluster or
// to both, and nothing reports that. Give each cluster its own database, namespace or names.
//
// If you copy a database, as for testing, empty both tables in the copy before a relay connects to it. Otherwise the copy's
// waiting rows are relayed a second time. If both databases feed the same cluster, later rows can be relayed twice too, because
// the cluster cannot tell the two databases apart.
//
// An idle relay queries the database at least every 250 ms, and sooner after its own client has added a row. A relay keeps no
// SQL transaction open. Relays, and processes that add rows, count the waiting rows every five seconds. They count less often if
// the query is slow.
//
// If PostgreSQL's default isolation level is SERIALIZABLE, a relay can cause serialization failures in your transactions. Your
// program must retry those transactions.
//
// On PostgreSQL, a sudden backlog drains slowly if the table is partitioned or behind a view, or if a vacuum has left only a few
// rows in a large table. Run ANALYZE to restore the speed. By default, autovacuum does that within a minute.
//
// Each row with a unique key or a dedup id costs the relay one more read of the cluster.
//
// The cluster has one key under "outbox/" for each pair of a database and a queue or topic. [docs/internals/keys.md] describes
// that key and the rows.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package outbox
