// Package space decides which writes of a queue or topic have room, so that a backlog can always drain, and never keeps
// locks, sessions and other applications from writing.
//
// The store's quota and those of the prefixes over the queue or topic are treated alike. A write must fit each of them:
//
//	up to                      there is room for
//	90 %                       producers, and the error texts of retries
//	92 %                       any record of a failure
//	94 %                       what the transaction that ends a job or message produces; see [Draining]
//	a quarter of the reserve   in a prefix, the dead letters that work waits for
//	3/8 of the reserve         the records that healthy work depends on; see [Kind]
//
// Beyond its limit, a write is admitted only if the keys that it adds to hold little. So one application's backlog
// does not stop the others.
//
// A producer calls [Guard.Admit] before each write of new data, and a consumer [Guard.AdmitRecord] before it stores
// what it can do without. The other writes of consumers use [client.WithReserve], and ask nothing.
//
// docs/capacity.md says what users see at each limit.
//
// # Producers
//
// Above 90 %, a queue or topic may hold a quarter of what is free below 95 %, and in a prefix at most 256 KiB. A
// producer reads it to learn its size, at about 1 MiB a second on average. It refuses the write if it may not read, or
// if one page takes 5 s. It notices a new quota of a prefix within 10 s, or after it has sent 1 MiB.
//
// Producers and consumers use recent measurements, so they can pass a limit by their writes in flight. On an etcd that
// does not report its quota, there are no limits.
//
// # Records of failures
//
//	record                                           stored up to         beyond that
//	error and history of a job's retry               90 %                 left out
//	a job's retry or Snooze                          92 %                 kept in the client's memory
//	  the first one of a job with a TTL              3/8 of the reserve   the same
//	error and history of a job's dead letter         92 %                 the error is only logged
//	dead letter of a packed job, or with a result    92 %                 the handler is called again
//	  after Discard, in a prefix                     1/4 of the reserve   the same
//	a message's dead letter                          92 %                 the same, and its key waits
//	  in a prefix                                    1/4 of the reserve   the same
//	  while other messages succeed                   3/8 of the reserve   the same
//	which jobs of a chunk have succeeded             3/8 of the reserve   the worker keeps the chunk
//	that a job with a TTL has started                3/8 of the reserve   the worker keeps the job
//
// A handler is called again after its backoff, and at least 10 s. A worker that keeps a chunk or job claims fewer
// others. These rules let a few failures be stored as usual:
//
//   - The dead letters of a queue or consumer group can always hold 32 KiB. In a prefix, and up to 94 % of the store,
//     they can hold a quarter of what is free, and 2 MiB at most.
//   - A queue whose jobs take under 128 KiB stores its retries up to a quarter of the reserve. For packed jobs, its
//     dead letters count too.
//   - A client's first eight retries without room in a queue are stored up to 3/8 of the reserve. So a worker that is
//     started for each batch gets past eight failing jobs each time.
//   - Once a job of a job group has a stored retry, its later retries are always stored.
//   - A message's letter gets 3/8 of the reserve if it was discarded, or if a later message of its partition has
//     succeeded. Of the others, eight get it after each success, and then one a minute for each consumer.
//   - A consumer group's cursors are not limited. For each partition they have the counts of up to 256 failing
//     messages, about 10 KB, and four short error texts.
package space
