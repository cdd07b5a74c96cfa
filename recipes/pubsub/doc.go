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
// This package is part of Latchkey's core. Within it, [Merge], [Match] and the deprecated [Service] for request and
// reply are extras: they stay backward compatible, but get no new features. See [Core and extras].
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
//   - To trim a topic is to delete its oldest messages, as its [Retention] requires. Clients do that in the background,
//     in passes.
//   - A dead letter is a message that a group no longer retries. To redrive a dead letter is to publish a copy of it
//     for that group only.
//   - The stop time is how long a handler has to return after its context has ended. It is a setting of the session,
//     2 s by default. A handler that takes longer hangs, and the consumer abandons it: the consumer stops waiting, and
//     ignores the handler's result.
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
//   - Reported gaps: if messages are trimmed before a subscriber has read them, [Msg.Gap] is true on the next message
//     that the subscriber gets. The section "Gaps" lists the exceptions.
//   - Stalled subscribers: a subscriber uses bounded memory, no matter how far it falls behind.
//   - At least once: a group, or a [Durable] subscription, handles each retained message at least once.
//   - Transactions: the writes in [Msg.Tx] commit together with the cursor, exactly once. If the store refuses the
//     commit, the message is delivered again, even if the handler returns nil. The exception is a commit that fails on
//     a condition which the handler passed to [client.Tx.Require]: returning nil then acknowledges the message. That
//     exception does not apply if the transaction requires a lock, a leadership or another hold that has been lost.
//   - Slow transactions: a message that [Topic.PublishTx] has staged can be committed no matter how long the caller
//     works before the commit.
//   - Key order: a group handles the messages with the same key one at a time and in order, even when handlers fail and
//     consumers join or leave. Once a message has become a dead letter, the later messages with its key continue
//     without it.
//   - Offset order: a consumer assigns a partition's messages to its free slots in the order of their offsets. With a
//     [WithConcurrency] of 1 and no retries, the messages of a partition are handled in exactly that order.
//   - Postponed messages: while a message waits for a retry or after [Snooze], messages with other keys continue.
//     Snooze states how far they can get ahead. If a partition stays at that limit, all its keys wait, and
//     [Lag.Blocked] reports the partition.
//   - Failing keys: within the limits that Snooze states, a key whose messages fail delays no other key, however large
//     its messages are. Dead letters keep the order of their key if they are redriven in the order in which
//     [Group.Dead] lists them.
//   - Faulty handlers: with Run, Batches and durable subscriptions, these mistakes of a handler lose no message:
//     changing or keeping the message that it was given, committing twice, ignoring a refused commit, panicking, and
//     hanging in one process.
//   - Timeouts: after a message has timed out, its next attempt goes to a consumer in which it has not timed out. So a
//     faulty consumer in which every message times out causes no dead letters, as long as a healthy consumer has free
//     slots.
//   - Hung messages: a message whose handler always hangs occupies one slot in each of at most three consumers. A
//     consumer does not lose a partition because a handler is slow with one of that partition's messages.
//   - Crashes of consumers: a message does not become a dead letter because a consumer loses its session, because the
//     cluster is restored, or because another message crashes consumers. [WithMaxCrashes] states the limits of this
//     guarantee.
//   - Redrives: the copy that a redrive publishes does not make the topic trim a message that the group has not handled
//     yet. If the copy does not fit within the topic's retention, the dead letter is kept.
//   - Replay: when [Group.Seek] moves a group back, a message that was redriven earlier is delivered once, not both as
//     the original and as the copy. The comment of Seek lists the exceptions.
//   - Retention and balance: messages are kept as long as the [Retention] requires, and the consumers of a group own
//     equal shares of the partitions. A consumer that is shutting down, or has no slot left, keeps only the partitions
//     in which a handler is running. A consumer that joins interrupts no handler.
//   - Trimmed messages: if messages are trimmed before a group or a durable subscription has handled them, the process
//     that trims logs the loss and calls its client's Drop hook. It does so even if that group or subscription is not
//     running. [Lag] counts the lost messages too, except when a full store has no room for the count. A subscriber
//     without a stored cursor has no count, and only logs a warning; see [After].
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
//     [WithBackoff] and [WithMaxAttempts]. Each dead letter is logged. Until then, later messages with the same key
//     wait, and the partition's other keys continue within the limits that [Snooze] states. With Batches, the whole
//     partition waits.
//   - A message's value cannot be decoded: a group counts a failed attempt. A subscription yields a [*DecodeError] and
//     continues.
//   - The handler hangs: the consumer abandons the handler one stop time after its context has ended, but waits at
//     least 1 s. The consumer logs that, and [Lag] counts it. The abandoned handler keeps its slot, and its Tx is
//     refused. The consumer then gives up its partitions for a second, so that another consumer tries the message. If
//     there is no other consumer, the message is retried in the same slot.
//   - The handler hangs repeatedly on one message: once two calls for the message are hanging, the handler is called
//     for it again only in a third consumer that has no hanging calls. Other attempts fail without a call of the
//     handler.
//   - All slots of a consumer stay occupied: the partitions in which no handler is running move to other consumers.
//     They move at once if all the consumer's handlers are abandoned. Otherwise they move when no handler has returned
//     for the longest of three times: 5 s, the handler's timeout, and four times the consumer's slowest recent call.
//
// # When a consumer stops or crashes
//
//   - The context of Run ends: the consumer starts no more handlers. Its running handlers have 10 s to finish, or the
//     time set by [WithDrainTimeout]. Each partition moves to another consumer when its handlers have returned, or when
//     that time has passed.
//   - The consumer's process dies: its partitions move when the lease of its session expires, after about 10 s by
//     default. Changes of the cluster's leader can delay that; see "Sessions and trust" in package client. The new
//     owner resumes at the stored cursor, so the messages of the last 50 ms, or the last 64 messages, may be handled
//     again.
//   - Consumers die repeatedly on the same message: by default, the fourth crash makes the message a dead letter, even
//     if it has attempts left. The first crash in a partition is not counted against any message, and [WithMaxCrashes]
//     sets how many further crashes make a dead letter: 3 by default. The message's last call is delayed and runs
//     alone, so that a crash which other work causes is not blamed on the message.
//   - The consumer's process is paused, or cut off from the cluster: the contexts of its handlers end before its lease
//     expires, and its later commits fail with [ErrLost].
//   - The consumer loses its session, and joins the group again with a new one: that does not count as a crash,
//     provided that the consumer is back in time. When a consumer takes over a message that has reached the limit of
//     crashes, it waits 2 s for the earlier consumers to come back before it makes the dead letter.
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
//     its cursor.
//   - A second subscription uses the same durable name: the first subscription ends with [ErrTaken], even if it is
//     idle.
//   - The cluster is unreachable, or has compacted the history that a watch needs: Run, Batches, Serve and
//     subscriptions wait, and continue when they can. They end only when their context ends, or on a permanent error.
//   - The store is nearly full: publishing fails with [client.ErrNoSpace], and a handler's Tx waits if it has no room.
//     See "Near a quota".
//   - The topic is deleted: publishers, consumers and subscribers get [ErrNoTopic]. If the topic is created again,
//     later calls on the same [Topic] value use the new topic, with its partitions and retention.
//   - The cluster is restored from a snapshot, or replaced by a new one: missing topics and groups are created again.
//     Groups and durable subscriptions resume at their restored cursors. Any other subscription resumes at the time of
//     the last message that it received.
//   - A host's clock is wrong: dead letters expire too early or too late. A wrong clock also shifts the end of a dedup
//     window, but only if the cluster's leader has changed during the window. [MaxAge] describes the effect on the
//     trimming of messages.
//
// # Waits and requests
//
// The comments in this package distinguish two kinds of call: waits and requests.
//
// A wait, such as [Group.Run], continues through an outage. It lasts until it succeeds, fails permanently, or its
// context ends.
//
// A request, such as [Topic.Publish], has a time limit. If its context has no deadline, the limit is
// [client.Config].RequestTimeout. A request that takes many steps may get that time for each step.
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
//   - Only a queue has options that control how quickly and which jobs start: WithRate, WithFleetRate, WithPrefetch,
//     WithGroupLimit and WithWeights.
//   - When a handler returns nil, a queue stores the completion at once. A group stores it within 50 ms or 64 messages.
//   - A program pulls jobs with Jobs or Receive, and finishes each job with Delivery.Finish. It pulls messages with
//     [Group.Batches], and finishes a batch by continuing the loop or by calling [Batch.Fail].
//   - A queue orders jobs with the option Group, and sets a header with the option Header. The corresponding options of
//     a topic are [Key] and [WithHeader].
//   - When a worker loses a job, the error is ErrClaimLost. When a consumer loses a partition, the error is [ErrLost].
//     With errors.Is, each of the two errors matches the other.
//   - A queue lists its dead letters with Dead().Newest, redrives them with Dead().Redrive, and deletes them with Purge
//     and the state Dead. A group lists its dead letters with [Group.Dead], and its Redrive and Purge take one dead
//     letter at a time.
//   - A redriven job keeps its id. A redriven message gets a new offset.
//   - If Open is given another number of shards than an existing queue has, the queue keeps its number. If Open is
//     given another number of partitions than an existing topic has, Open fails with [ErrConfig].
//
// # The size of a topic
//
// A topic can temporarily exceed [MaxBytes], because it is trimmed in passes. Its size can reach MaxBytes, plus a tenth
// of MaxBytes, plus the bytes that are published in 10 s. Each publishing client adds at most a quarter of MaxBytes to
// that last term, because a client that has sent so much trims the topic early. For example, with a limit of 200 MB,
// publishing 1 MB a second needs 200 + 20 + 10 = 230 MB. Four clients that publish at full speed need 200 + 20 + 4 × 50
// = 420 MB.
//
// The largest size of the topic must stay below 90 % of the quota of the store, or of the topic's prefix; see
// [docs/capacity.md]. Dead letters and history that is not compacted yet take additional space. So does each remembered
// dedup id, with about 350 bytes.
//
// # The size of a cursor
//
// One key can fall behind the other keys of its partition, because its message is postponed, it has many messages, or
// its handler is slow. The partition's cursor then lists the offset of each later message that has already been
// handled. At 12 bytes for each offset, that list takes up to 52 KB, and more when revision numbers have more digits.
// Each [Msg.Tx] writes the whole cursor, and the cursor counts towards the size limit of the request. So if 4,096
// messages are handled with Tx while one earlier message waits, they write about 100 MB of history, although the
// partition is not blocked.
//
// Latchkey compacts the history that exceeds --history-bytes, so large cursors do not fill its default quota. They do
// shorten the history from which watchers can resume. No option limits the cursor's list, but there are three ways to
// write less:
//   - If a message must wait, move it to a queue.
//   - Create the topic with more partitions. Only the partition of the delayed key has the list, which then grows more
//     slowly, although to the same limit.
//   - If the handler is idempotent, return nil without calling Tx. The messages that are handled within 50 ms then
//     share one write of the cursor.
//
// # Gaps
//
// A subscriber misses the messages that are trimmed while it is disconnected, slow or stopped. [Msg.Gap] is then true
// on the first message that the subscriber gets afterwards. The same holds when a subscription starts at an offset or
// time that is already trimmed, and when a durable subscription resumes after unread messages were trimmed. [Earliest]
// asks only for the messages that remain, so it starts without a gap. Messages that [DropOldest] or [WithFilter] skips
// do not count as a gap.
//
// Gap is also true in these cases:
//   - The cluster was restored or re-created since the previous message.
//   - The subscription starts after an offset that is older than the topic, or newer than the cluster's current
//     revision.
//   - The first message after a gap cannot be decoded. Gap then stays true up to and including the first message that
//     can be decoded.
//   - A durable subscription delivers a message with Gap again, because the message's Tx was refused.
//   - The subscriber has received some of the messages that a trimming pass was deleting. The first message beyond the
//     deleted range then reports the gap a second time.
//
// On a quiet topic, trimming messages that a subscriber has already read causes no gap. However, a subscriber can find
// that its own position has been trimmed. It then searches the store's history for messages that it has missed. If that
// history is compacted, or the position is more than 10,000 revisions old, the subscriber cannot tell whether it has
// missed any, and reports a gap.
//
// Two kinds of subscriber need that search of the history. One is a subscriber that starts with [After]. The other is a
// subscriber that was disconnected before the end of the trimming passes that follow the topic's last message. Those
// passes take about 20 seconds. Merge and Match do not run those passes themselves, and depend on other processes to
// run them.
//
// A durable subscription that resumes does not need the store's history. It reports a gap without a loss only if its
// last message was trimmed before its cursor was stored.
//
// A gap is not reported in these cases:
//   - A full store has refused the record of a trimming pass, and no later pass has stored that record yet.
//   - A topic that Merge or Match reads is deleted while the subscriber is disconnected.
//   - A durable subscription ends before it has yielded the message with Gap, and its filter has already skipped a
//     message after the gap.
//   - A durable subscription with a new name starts at a trimmed position, and ends before it has yielded the message
//     with Gap.
//
// # Near a quota
//
// This section applies only when the store, or a key prefix that contains the topic, has used 90 % of its quota or
// more.
//
// Publishers stop at the same thresholds as the producers of a queue. From 90 % of the quota, only a small topic
// accepts messages, and from 95 % no topic does. Package queue defines "small" under "Near a quota". A refused publish
// returns [client.ErrNoSpace], or a [*client.QuotaError] if the quota is that of a prefix.
//
// From 92 % of the store's quota, a group stores only a few more dead letters. Under the quota of a prefix, the group
// reaches that point later: when it has filled the quota and a quarter of the reserve, which is extra space above the
// quota (see [client.WithReserve]). A dead letter may exceed these thresholds if the handler returned [Discard], or if
// later messages of its partition succeed.
//
// If a dead letter has no room, its message is delivered again after at least 10 s, despite [WithMaxAttempts] or
// Discard. The later messages with the same key wait meanwhile, and eventually the whole partition waits. So a series
// of messages that always fail can stall a group.
//
// Dead letters keep their space after the failure that caused them is repaired. They can fill the quota of a prefix,
// and publishing is then refused until they are redriven or purged. Limit them with [WithDeadMaxCount] or
// [WithDeadMaxAge].
//
// If the quota has no room for a [Msg.Tx], the Tx waits, as package queue describes under "Near a quota". Unlike a
// job's Tx, a message's Tx cannot reuse space that its own completion frees, because a handled message stays in the
// topic until it is trimmed.
//
// When the store is completely full, trimming continues. On Latchkey, consumers continue too. Once the reserve is used
// up, [Lag] no longer counts the messages that are trimmed before they were handled.
//
// # On etcd
//
// Topics also work on etcd, with these differences:
//   - etcd keeps all history, including that of large cursors, until it is compacted. Set
//     --auto-compaction-retention=5m.
//   - To publish more than a few thousand messages a second on etcd, use a [Publisher].
//   - When etcd is full, consumers wait for space, and [Lag] does not count the messages that are trimmed before they
//     were handled. SetRetention still trims the topic to the new limits, but cannot store them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package pubsub
