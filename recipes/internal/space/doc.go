// Package space decides which writes of a queue or topic have room, so that a backlog can always drain, and never keeps
// locks, sessions and other applications from writing.
//
// The table in rules.go gives each kind of write a limit and an allowance, with the reason. A write is admitted while
// the usage of a quota is within the limit. Beyond the limit, the write is admitted only while the keys that it adds to
// are within the allowance. So one application's backlog does not stop the others. A write must fit the store's quota,
// and the quota of each prefix over its queue or topic.
//
// A producer calls [Guard.Admit] before each write of new data. A consumer calls [Guard.AdmitRecord] before it stores
// data that it can do without. The other writes of consumers use [client.WithReserve], and are not checked here.
//
// The packages queue and pubsub say under "Near a quota" what users see at each limit.
//
// # Measurements
//
// Producers and consumers use recent measurements, so they can pass a limit by their writes in flight. A producer
// notices a new quota of a prefix within 10 s, or after it has sent 1 MiB. On an etcd that does not report its quota,
// there are no limits.
//
// Beyond its limit, a producer reads its queue or topic to learn the size, at about 1 MiB a second on average. The
// producer refuses the write if it lacks permission to read, or if one page takes 5 s.
//
// # Records of finished jobs
//
// A queue's record of finished jobs never takes a producer's room. It stops growing at the limit of [Finished]. Before a
// write is refused, [Guard.Admit] deletes the record of the write's own queue, and then those of all queues that count
// towards the quota. It reaches only the client's namespace, and only what the client's role may read and delete.
//
// # Records of failures
//
// A queue's worker or a topic's consumer chooses the [Kind] of each record, and handles a refusal:
//
//	record                                          Kind       if it is refused
//	error and history of a job's retry              Detail     they are left out
//	a job's retry or Snooze                         Retry      it is kept in the client's memory
//	  the first one of a job with a TTL             Urgent     it is kept in the client's memory
//	error and history of a job's dead letter        Letter     the error is only logged
//	dead letter of a packed job, or with a result   Letter     the handler is called again
//	  after Discard                                 Blocking   the handler is called again
//	a message's dead letter                         Blocking   the handler is called again, and the message's key waits
//	  after Discard, or while others succeed        Urgent     the handler is called again, and the message's key waits
//	which jobs of a chunk have succeeded            Progress   the worker keeps the chunk
//	that a job with a TTL has started               Progress   the worker keeps the job
//
// A handler is called again after its backoff, and at least 10 s. A worker that keeps a chunk or job claims fewer
// others. A stored retry gives a packed job a key of its own. Unless the job keeps a result, its dead letter then only
// replaces that key, and is never refused.
//
// The allowance of a record is compared with the size of these keys:
//
//   - For a dead letter: the dead letters of the queue or consumer group.
//   - For a retry: the queue's jobs and, if the job is packed, the queue's dead letters too.
//   - For Progress: the queue's journals.
//   - For a Detail the worker names no keys, so only the limit applies.
//
// Consumers make four exceptions:
//
//   - A client's first eight refused retries in a queue are tried again as Urgent. So a worker that is started for each
//     batch gets past eight failing jobs each time.
//   - Once a job of a job group has a stored retry, its later retries are always stored.
//   - A message's dead letter is Urgent if a later message of its partition has succeeded. Of the other dead letters,
//     eight are Urgent after each success, and then one a minute for each consumer.
//   - A consumer group's cursors are not limited. For each partition they have the counts of up to 256 failing
//     messages, about 10 KB, and four short error texts.
package space
