// Package pubsub provides durable topics. A program reads a topic's messages as they arrive or later, either alone or
// as one consumer of a group. Both publishing and consuming can commit in the same transaction as the application's own
// writes.
//
//	orders, err := pubsub.Open[Order](ctx, c, "shop/orders", pubsub.MaxAge(24*time.Hour), pubsub.MaxBytes(256<<20))
//	_, err = orders.Publish(ctx, Order{ID: 7}, pubsub.Key("customer-3"))
//	err = orders.Group("shipping").Run(ctx, func(ctx context.Context, m *pubsub.Msg[Order]) error {
//		return ship(ctx, m.Value) // in order for each key
//	})
//
// Values are stored as JSON, unless [WithCodec] sets another encoding. To shut a consumer down, cancel the context of
// Run and wait for Run to return.
//
// The entry points, by task:
//   - Publish messages: [Topic.Publish] sends one message, [Topic.PublishTx] sends one in your own transaction, and a
//     [Publisher] packs many messages into each commit.
//   - Read every message: [Topic.Subscribe] yields all messages from a [Start] position. A [Durable] subscription
//     resumes where the last one with the same name ended.
//   - Share the messages among processes: each process calls [Group.Run] or [Group.Batches] on the same [Group].
//   - Commit a handler's writes exactly once: make them in [Msg.Tx].
//   - Monitor and repair a group: use [Group.Lag], [Group.Dead], [Group.Redrive] and [Group.Seek].
//   - Read several topics as one ordered stream: use [Merge] or [Match].
//   - Test a handler without a server: call it with a message from [NewMsg].
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/pubsub.md.
//
// This package is part of Latchkey's core. Only [Merge], [Match] and the deprecated [Service] for request and reply are
// extras: they stay backward compatible, but get no new features. See [Core and extras].
//
// # Terms
//
// A topic is divided into partitions, and a message's key selects its partition. A group divides the partitions among
// its consumers:
//
//	             ┌─► partition 0 ─┬─► consumer A
//	Publish ─key─┼─► partition 1 ─┘
//	             └─► partition 2 ───► consumer B
//
// The sections below use these terms:
//   - A consumer is a running call of [Group.Run] or [Group.Batches]. It has one slot for each message that it may
//     handle at once. It owns its partitions through its session, a lease that the client keeps renewing.
//   - A subscriber is a loop over Subscribe, Merge or Match.
//   - An offset is a message's position in its topic.
//   - A cursor records in the store which messages have been handled. A group has a cursor for each partition, and a
//     durable subscription has one too.
//   - To trim a topic is to delete its oldest messages, as its [Retention] requires. Clients do that periodically in
//     the background, and each run is called a pass.
//   - A dead letter is a message that a group no longer retries. To redrive a dead letter is to publish a copy of it
//     for that group only.
//   - The stop time is how long a handler has to return after its context has ended. It is 2 s by default; see
//     [client.SessionStopTime]. If a handler has not returned by then, the consumer treats it as hung and abandons it:
//     the consumer stops waiting for the handler, and ignores its result.
//
// # Guarantees
//
//   - Durability: when Publish returns, the message is stored exactly once, on a majority of the cluster's members.
//   - One order: all subscribers see a topic's messages in the order in which they were committed. The messages of one
//     publisher are committed in the order of its calls, as long as it sends one commit at a time; see [InFlight].
//   - Unique offsets: no two messages in the cluster have the same offset, and offsets also order the messages of
//     different topics.
//   - Windows: a [DedupID] is remembered for the time set by [WithDedupWindow], even if the cluster's leader changes
//     meanwhile.
//   - No gaps: a subscriber gets every retained message once, even across failovers and compactions of the store's
//     history.
//   - Reported gaps: if the topic's [Retention] deletes messages before a subscriber has read them, [Msg.Gap] is true
//     on the next message that the subscriber gets. The section "Gaps" lists the exceptions.
//   - Stalled subscribers: a subscriber uses bounded memory, no matter how far it falls behind.
//   - At least once: a group, or a [Durable] subscription, handles each retained message at least once.
//   - Transactions: the writes in [Msg.Tx] commit exactly once, together with the record that the message has been
//     handled. If the store refuses the commit, the message is delivered again, even if the handler returns nil. The
//     exception is a commit that fails on a condition which the handler passed to [client.Tx.Require]: if the handler
//     then returns nil, the message counts as handled. But if the transaction requires something that the process no
//     longer holds, such as a lock or a leadership, the message is still delivered again.
//   - Slow transactions: a message that [Topic.PublishTx] has staged can be committed no matter how long the caller
//     works before the commit.
//   - Key order: a group handles the messages with the same key one at a time and in order, even when handlers fail and
//     consumers join or leave. Once a message has become a dead letter, the later messages with its key continue
//     without it.
//   - Offset order: a consumer passes a partition's messages to its handlers in the order of their offsets. With a
//     [WithConcurrency] of 1 and no retries, the messages of a partition are handled in exactly that order.
//   - Postponed messages: while a message waits for a retry or after [Snooze], messages with other keys continue. The
//     comment of Snooze gives the limits on how far those messages can get ahead of the waiting one. If a partition
//     stays at such a limit, all its messages wait, and [Lag.Blocked] reports the partition.
//   - Failing keys: failing messages do not delay messages with other keys, however large the failing messages are. The
//     limits in the comment of [Snooze] apply here too. Dead letters keep the order of their key if they are redriven
//     in the order in which [Group.Dead] lists them.
//   - Faulty handlers: with Run, Batches and durable subscriptions, no message is lost if a handler changes or keeps
//     the message that it was given, commits twice, ignores a refused commit, panics, or hangs in one process.
//   - Timeouts: after a message has timed out, its next attempt goes to a consumer in which it has not timed out. So a
//     faulty consumer in which every message times out causes no dead letters, as long as a healthy consumer has
//     capacity for more messages.
//   - Hung messages: a message whose handler never returns, even after its context has ended, reduces the concurrency
//     of at most three consumers by one each. A consumer does not lose a partition because a handler is slow with one
//     of that partition's messages.
//   - Crashes of consumers: a message does not become a dead letter because a consumer loses its session, because the
//     cluster is restored, or because another message crashes consumers. [WithMaxCrashes] states the limits of this
//     guarantee.
//   - Redrives: [Group.Redrive] publishes a copy of a dead letter. That copy never makes the topic's [Retention] delete
//     a message that the group has not handled yet. If the copy does not fit within the topic's retention, the dead
//     letter is kept.
//   - Replay: when [Group.Seek] moves a group back, a message that was redriven earlier is delivered once, not both as
//     the original and as the copy. The comment of Seek lists the exceptions.
//   - Retention and balance: messages are kept as long as the [Retention] requires, and the consumers of a group own
//     equal shares of the partitions. A consumer that is shutting down, or cannot start any more handlers, keeps only
//     the partitions in which a handler is running. A consumer that joins interrupts no handler.
//   - Trimmed messages: if the topic's [Retention] deletes messages before a group or a durable subscription has
//     handled them, the process that deletes them logs the loss and calls its client's Drop hook. It does so even if
//     that group or subscription is not running. [Lag] counts the lost messages too, except when a full store has no
//     room for the count. A subscriber that is not [Durable] only logs a warning, and its lost messages are not
//     counted; see [After].
//   - Wrong clocks: a host with a wrong clock does not delete fresh messages, within the limits that [MaxAge] states.
//   - Repeated opens: a program can call [Open] for every request that it serves.
//   - Re-created topics: a [Topic] value stays usable when its topic is deleted and created again. If a publish is
//     acknowledged after the new topic was created, the message is delivered to the readers of the new topic.
//
// The package does not guarantee the following:
//   - A handler's effects outside the store can happen more than once.
//   - Messages of different publishers have no order other than the order of their commits.
//
// # When a handler fails
//
//   - The handler returns an error, panics or times out: the message is retried after a backoff. By default, the
//     backoff grows from 100 ms to 30 s, and the message becomes a dead letter after 20 failed attempts; see
//     [WithBackoff] and [WithMaxAttempts]. Each dead letter is logged. Later messages with the same key wait until the
//     failed message has succeeded or has become a dead letter. Messages with other keys continue, within the limits
//     that [Snooze] states. With Batches, all later messages of the partition wait.
//   - A message's value cannot be decoded: a group counts a failed attempt. A subscription yields a [*DecodeError] and
//     continues.
//   - The handler hangs: after the handler's context has ended, the consumer waits for the time set by
//     [client.SessionStopTime], 2 s by default, and for at least 1 s. Then the consumer abandons the handler, which
//     means that it stops waiting. The abandoned handler is logged, and counted in [Lag]. It still counts towards
//     [WithConcurrency] until it returns, and it can no longer commit with [Msg.Tx]. The consumer then gives up its
//     partitions for a second, so that another consumer tries the message. If there is no other consumer, the same
//     consumer retries the message, and the retry does not count towards WithConcurrency a second time.
//   - The handler hangs repeatedly on one message: while two calls of the handler for that message are hanging, only a
//     third consumer in which no call hangs runs the handler for the message again. In any other consumer, an attempt
//     counts as failed, and the handler is not called.
//   - A consumer stays at its limit of [WithConcurrency], because no handler returns: its partitions in which no
//     handler is running move to other consumers. They move at once if the consumer has already stopped waiting for all
//     its handlers, because they hang. Otherwise they move when no handler has returned for the longest of three times:
//     5 s, the handler's timeout, and four times the consumer's slowest recent call.
//
// # When a consumer stops or crashes
//
//   - The context of Run ends: the consumer starts no more handlers. Its running handlers have 10 s to finish, or the
//     time set by [WithDrainTimeout]. Each partition moves to another consumer when its handlers have returned, or when
//     that time has passed.
//   - The consumer's process dies: its partitions move when the lease of its session expires, after about 10 s by
//     default. Changes of the cluster's leader can delay that; see "Sessions and trust" in package client. The consumer
//     that takes over a partition resumes at the last position that was stored. So the messages that were handled in
//     the last 50 ms before the crash, or the last 64 messages, may be handled again.
//   - Consumers die repeatedly on the same message: by default, the fourth crash makes the message a dead letter, even
//     if it has attempts left. The first crash in a partition is not counted against any message, and [WithMaxCrashes]
//     sets how many further crashes make a dead letter: 3 by default. The consumer delays the message's last attempt,
//     and pauses the client's other handlers for it, so that a crash which other work causes is not blamed on the
//     message.
//   - The consumer's process is paused, or cut off from the cluster: the contexts of its handlers end before its lease
//     expires, and its later commits fail with [ErrLost].
//   - The consumer loses its session, and joins the group again with a new one: the lost session does not count towards
//     [WithMaxCrashes], provided that the consumer rejoins before the message becomes a dead letter. To leave time for
//     that, a consumer that takes over a message which has reached the limit of crashes waits 2 s before it makes the
//     message a dead letter.
//
// # Other failures
//
//   - The response to Publish is lost: the client sends the request again, and the message is stored once. If the
//     context ends before a response arrives, the error is [client.ErrUncertain].
//   - A [Publisher] cannot publish a message: the error is logged, and the message's [Pending] returns it. The next
//     Flush or Close reports it too, and Flush repeats the error until a later commit succeeds.
//   - A subscriber is slow: it reads the messages that it has not seen yet from the store. With [WithSlow], it can
//     instead drop messages or end with [ErrSlow].
//   - A subscription's context ends: the subscription yields the context's error. A durable subscription also stores
//     its position, so that it can resume there.
//   - A second subscription uses the same durable name: the first subscription ends with [ErrTaken], even if it is
//     idle.
//   - The cluster is unreachable, or has compacted the history that a watch needs: Run, Batches, Serve and
//     subscriptions wait, and continue when they can. They end only when their context ends, or on a permanent error.
//   - The store is nearly full: publishing fails with [client.ErrNoSpace], and a handler's Tx waits until the store has
//     room for its writes. See "Near a quota".
//   - The topic is deleted: publishers, consumers and subscribers get [ErrNoTopic]. If the topic is created again,
//     later calls on the same [Topic] value use the new topic, with its partitions and retention.
//   - The cluster is restored from a snapshot, or replaced by a new one: missing topics and groups are created again.
//     Groups and durable subscriptions resume at the positions that the restored cluster has stored for them. Any other
//     subscription resumes at the time of the last message that it received.
//   - A host's clock is wrong: dead letters expire too early or too late. A wrong clock also changes how long a
//     [DedupID] is remembered, but only if the cluster's leader has changed during that time. [MaxAge] describes how a
//     wrong clock affects the deletion of old messages.
//
// # Waits and requests
//
// The comments in this package distinguish two kinds of call: waits and requests.
//
// A wait, such as [Group.Run], continues through an outage. It lasts until it succeeds, fails permanently, or its
// context ends.
//
// A request, such as [Topic.Publish], has a time limit. If its context has no deadline, the limit is
// [client.Config].RequestTimeout. Some requests make several calls to the server and apply the limit to each call, so
// they can take longer in total. For example, [Group.Dead] gets that time for each page of dead letters that it reads.
//
// # Names and keys
//
// A topic's name consists of non-empty segments that are separated by "/". A name has at most 200 bytes, and contains
// no ":", "*" or control characters. The name of a group or of a durable subscription is a single segment. A message
// has at most [MessageBytesMax] bytes, and a topic has at most 60 partitions.
//
// The package uses the key "topics/<name>", and the keys under "topic/<name>:" and "service/<name>:", all in the
// client's namespace. [docs/internals/keys.md] describes them.
//
// # Differences from a queue
//
// A consumer group and the workers of package queue use the same names for the same options, but the defaults differ.
// These are the other differences, with the most important first:
//   - After its context has ended, a queue's Run returns nil. A group's Run returns the context's error.
//   - A queue returns ErrOption for WithConcurrency(0), and for any other option value that is out of range. For a
//     group, WithConcurrency(0) means 1. For its other options, a group's Run uses the nearest valid value, and logs
//     that.
//   - A queue takes WithMaxAttempts, WithMaxCrashes, WithBackoff, WithTimeout, WithSession, WithDeadMaxAge,
//     WithDeadMaxCount and WithLogger in Open. A group takes them in [Group.Run] and [Group.Batches].
//   - A job's Tx commits when the handler returns. [Msg.Tx] takes a function, and commits before Tx returns.
//   - When a queue is deleted, Run returns ErrNoQueue, and the next enqueue creates the queue again unless it was
//     opened with MustExist. When a topic is deleted, Run and publishing return [ErrNoTopic].
//   - A job can have its own limit of attempts, set by the option Attempts. A message has only the group's
//     [WithMaxAttempts].
//   - A job's LastError is stored with the job. A message's LastError is known only to the consumer that made the
//     failed attempt.
//   - A queue has rate limits (WithRate and WithFleetRate), a limit on the jobs that a worker takes in advance
//     (WithPrefetch), a limit on the running jobs of one job group (WithGroupLimit), and weights for priorities
//     (WithWeights). A consumer group has none of these options.
//   - When a handler returns nil, a queue stores the completion at once. A group stores the completion within 50 ms, or
//     sooner if 64 messages have been handled.
//   - A program pulls jobs with Jobs or Receive, and finishes each job with Delivery.Finish. A program pulls messages
//     with [Group.Batches], and finishes a batch by continuing the loop or by calling [Batch.Fail].
//   - A queue orders jobs with the option Group, and sets a header with the option Header. The corresponding options of
//     a topic are [Key] and [WithHeader].
//   - When a queue's worker loses its ownership of a job, the error is ErrClaimLost. When a consumer loses a partition,
//     the error is [ErrLost]. With errors.Is, each of the two errors matches the other.
//   - A queue lists its dead letters with Dead().Newest, redrives them with Dead().Redrive, and deletes them by passing
//     the state Dead to Purge. A group lists its dead letters with [Group.Dead], and its Redrive and Purge take one
//     dead letter at a time.
//   - A redriven job keeps its id. A redriven message gets a new offset.
//   - If a queue already exists with a different number of shards than Open requests, Open uses the existing number. If
//     a topic already exists with a different number of partitions than Open requests, Open fails with [ErrConfig].
//
// # The size of a topic
//
// A topic can temporarily exceed [MaxBytes], because clients delete its oldest messages only periodically. The topic's
// size can reach MaxBytes, plus a tenth of MaxBytes, plus the bytes that are published in 10 s. For the bytes published
// in 10 s, count at most a quarter of MaxBytes for each publishing client, because a client that has sent that much
// deletes old messages early. For example, with a limit of 200 MB, publishing 1 MB a second needs 200 + 20 + 10 =
// 230 MB. Four clients that publish at full speed need 200 + 20 + 4 × 50 = 420 MB.
//
// The largest size of the topic must stay below 90 % of the quota of the store, or of the topic's prefix; see
// [docs/capacity.md]. Dead letters and history that is not compacted yet take additional space. Each [DedupID] also
// takes about 350 bytes for as long as it is remembered.
//
// # The size of a cursor
//
// A group records its progress in each partition in a stored value, the cursor. The messages with one key can be
// handled later than newer messages with other keys: for example, one of them is waiting for a retry, there are many of
// them, or their handler is slow. The partition's cursor then lists the offset of each later message that has already
// been handled. At 12 bytes for each offset, that list takes up to 52 KB, and more when revision numbers have more
// digits. Each [Msg.Tx] writes the whole cursor, and the cursor counts towards the size limit of the request. For
// example, if 4,096 messages are handled with Tx while one earlier message waits, their transactions add about 100 MB
// to the store's history of revisions. That happens even though the partition is not blocked.
//
// Latchkey compacts the history that exceeds --history-bytes, so the repeated writes of a large cursor (a group's
// record of its progress) do not fill the default quota. Those writes do shorten the history from which watchers can
// resume. No option limits the size of a cursor, but there are three ways to write less:
//   - If a message must wait for a long time, have the handler enqueue it as a job in a queue instead of postponing it.
//   - Create the topic with more partitions. A waiting message enlarges only the cursor of its own partition. With
//     fewer messages in each partition, that cursor grows more slowly, although it can reach the same size.
//   - If the handler is idempotent, return nil without calling Tx. The messages that are handled within 50 ms then
//     share one write of the cursor.
//
// # Gaps
//
// A subscriber that is disconnected, slow or stopped misses messages if they are trimmed (deleted by the topic's
// [Retention]) before it reads them. [Msg.Gap] is then true on the first message that the subscriber gets afterwards.
// The same holds when a subscription starts at an offset or time that is already trimmed, and when a durable
// subscription resumes after unread messages were trimmed. [Earliest] asks only for the messages that remain, so it
// starts without a gap. Messages that [DropOldest] or [WithFilter] skips do not count as a gap.
//
// Gap is also true in these cases:
//   - Gap is true if the cluster was restored or re-created since the subscriber's previous message.
//   - Gap is true on the first message if the subscription starts after an offset that is older than the topic, or
//     newer than the cluster's current revision.
//   - If the first message after a gap cannot be decoded, Gap stays true up to and including the first message that can
//     be decoded.
//   - If the store refuses the Tx of a message on which Gap is true, a durable subscription delivers that message
//     again. Gap is then true on the repeated delivery too.
//   - One gap can be reported twice if the subscriber receives some of a range of old messages while that range is
//     being deleted. Gap is then also true on the first message after the deleted range.
//
// On a topic without new messages, deleting the messages that a subscriber has already read normally causes no gap.
// However, if the topic has been trimmed beyond the subscriber's position, the subscriber has to search the store's
// history to learn whether it has missed messages. If that history is compacted, or the position is more than 10,000
// revisions old, the subscriber cannot tell whether it has missed any, and reports a gap.
//
// Two kinds of subscriber depend on the store's history, and so can report a gap although they have missed nothing. One
// is a subscriber that starts with [After]. The other is a subscriber that was disconnected soon after the topic's last
// message, before clients had finished the background trimming that follows that message. That trimming takes about 20
// seconds. Merge and Match do not trim topics, so they depend on other processes to do it.
//
// A durable subscription that resumes does not need the store's history. It can still report a gap although it has
// missed nothing. That can happen if the last message that it handled was deleted before the subscription had stored
// its position. It can also happen if the subscription lacks permission to read its count of lost messages, or if a
// full store had no room for that count.
//
// A gap is not reported in these cases:
//   - If the store was too full to record that old messages were deleted, subscribers see no gap until a later trimming
//     of the topic has stored that record.
//   - Merge and Match report no gap if one of their topics is deleted while the subscriber is disconnected.
//   - A durable subscription can end after its filter has skipped a message that follows a gap, but before it has
//     yielded a message on which Gap is true. When the subscription resumes, it does not report that gap.
//   - A durable subscription can have a gap, of any cause, at the very first start of its name. If the subscription
//     ends before it has yielded a message on which Gap is true, it does not report that gap when it resumes.
//
// # Near a quota
//
// A quota limits the size of the store, or of the keys under a prefix. When a quota that covers the topic is nearly
// used up, publishers and consumers limit their own writes.
//
// Publishers stop at the same thresholds as the producers of a queue. When 90 % of the quota is in use, only a small
// topic accepts messages, and from 95 % no topic does. Package queue defines "small" under "Near a quota". A refused
// publish returns [client.ErrNoSpace], or a [*client.QuotaError] if the quota is that of a prefix.
//
// When 92 % of the store's quota is in use, a group stores only a few more dead letters. Under the quota of a prefix,
// that restriction begins later: when the quota is full and a quarter of the reserve is in use. The reserve is extra
// space above the quota; see [client.WithReserve]. A group may store a dead letter beyond these thresholds if the
// handler returned [Discard], or if later messages of its partition succeed.
//
// If the quota has no room for a dead letter, the message is instead delivered again after at least 10 s, despite
// [WithMaxAttempts] or Discard. The later messages with the same key wait meanwhile, and eventually the whole partition
// waits. So a series of messages that always fail can stall a group.
//
// Dead letters keep their space after the failure that caused them is repaired. They can fill the quota of a prefix,
// and publishing is then refused until they are redriven or purged. Limit them with [WithDeadMaxCount] or
// [WithDeadMaxAge].
//
// If the quota has no room for a [Msg.Tx], the Tx waits, as package queue describes under "Transactions without room".
// A job's Tx can avoid that wait by using the space of the job that it completes. A message's Tx cannot, because a
// handled message stays in the topic until the [Retention] deletes it.
//
// When the store is completely full, the topic's [Retention] still deletes old messages. On Latchkey, consumers
// continue too, because they can write to a reserve of space above the quota. Once that reserve is used up, [Lag] no
// longer counts the messages that are deleted before they were handled.
//
// # On etcd
//
// Topics also work on etcd, with these differences:
//   - etcd keeps every old revision until its history is compacted, and a group can write many large revisions; see
//     "The size of a cursor". Start etcd with --auto-compaction-retention=5m.
//   - To publish more than a few thousand messages a second on etcd, use a [Publisher].
//   - When etcd is full, consumers wait for space, and [Lag] does not count the messages that the [Retention] deletes
//     before they were handled. SetRetention still deletes the messages that exceed the new limits, but cannot store
//     those limits.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package pubsub
