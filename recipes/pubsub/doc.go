// Package pubsub provides durable topics. Consumers read messages live or later, alone or in groups, and both
// publishing and consuming can commit in the same transaction as the application's own writes.
//
//	orders, err := pubsub.Open[Order](ctx, c, "shop/orders", pubsub.MaxAge(24*time.Hour), pubsub.MaxBytes(256<<20))
//	_, err = orders.Publish(ctx, Order{ID: 7}, pubsub.Key("customer-3"))
//	err = orders.Group("shipping").Run(ctx, func(ctx context.Context, m *pubsub.Msg[Order]) error {
//		return ship(ctx, m.Value) // in order for each key
//	})
//
// Values are stored as JSON, unless [WithCodec] sets another encoding.
//
// [Topic.Publish] sends one message, [Topic.PublishTx] sends it in the caller's transaction, and a [Publisher] packs
// many into each commit. [Topic.Subscribe] yields all messages from a [Start]. A [Group] divides the topic's partitions
// among its members, which are the running calls of [Group.Run] and [Group.Batches]. It stores a cursor for each
// partition:
//
//	             ┌─► partition 0 ─┬─► member A
//	Publish ─key─┼─► partition 1 ─┘
//	             └─► partition 2 ───► member B
//
// [Merge] and [Match] read several topics in one order.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/pubsub.md.
//
// This package is part of the core. Its extras are [Merge], [Match] and the deprecated request and reply ([Service]).
// See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Group.Run], lasts until it succeeds, fails permanently, or its context ends, also through an outage.
// When its context ends, Run gives the running handlers [WithDrainTimeout] to finish. A request, such as
// [Topic.Publish], gets [client.Config].RequestTimeout if its context has no deadline. One that takes many steps may
// get it for each.
//
// # Guarantees
//
//   - Durability: when Publish returns, the message is stored on a majority of the cluster's servers, exactly once.
//   - One order: all subscribers see a topic in commit order. One publisher's messages are in call order, as long as it
//     has one commit in flight.
//   - Unique offsets: offsets are unique in the cluster, and also order messages across topics.
//   - Windows: a dedup id lasts for its window, also across changes of the cluster's leader.
//   - No gaps: a subscriber gets every retained message once, across failovers and compactions.
//   - Reported gaps: if messages are trimmed before a subscriber has read them, its next message has [Msg.Gap], within
//     the limits under "Gaps".
//   - Stalled subscribers: a subscriber uses bounded memory, however far it falls behind.
//   - At least once: a group, or a [Durable] subscription, handles each retained message at least once.
//   - Transactions: writes in [Msg.Tx] commit with the cursor, exactly once. If the store refuses the commit, the
//     message is delivered again even if the handler returns nil. The exception is a failed condition that the handler
//     has itself passed to [client.Tx.Require]: nil then acknowledges the message, unless a required lock or other hold
//     is lost.
//   - Slow transactions: a message staged by [Topic.PublishTx] commits however long its caller works.
//   - Key order: messages with the same key are handled one at a time and in order, across failures and membership
//     changes. Once a message is a dead letter, the later ones pass it.
//   - Offset order: free slots take a partition's messages in the order of their offsets. With a [WithConcurrency] of 1
//     and no retries, a partition is handled in exactly that order.
//   - Postponed messages: other keys pass a postponed message, up to the limits that [Snooze] states. A partition that
//     postponed messages keep at a limit is reported by [Lag.Blocked].
//   - Failing keys: within those limits a failing key delays no other, whatever the size of its messages. Dead letters
//     that are redriven in the order of [Group.Dead] keep their key's order.
//   - Faulty handlers: in Run, Batches and durable subscriptions, no message is lost if a handler edits or keeps its
//     input, commits twice, ignores a refused commit, panics, or is abandoned in one process.
//   - Timeouts: a message that times out is next tried in a member where it has not. So members that always time out
//     cause no dead letters while a healthy one has room.
//   - Hung messages: a message that hangs takes one slot in each of at most three members. A member does not lose a
//     partition because a handler is slow in it.
//   - Crashes of members: lost sessions, restores and other messages' crashes make no message a dead letter, within the
//     limits that [WithMaxCrashes] states.
//   - Redrives: a redrive pushes out no message that its group has not handled. A letter whose copy does not fit is kept.
//   - Replay: a replay delivers a redriven message once, with the exceptions that [Group.Seek] lists.
//   - Retention and balance: messages are kept as long as the [Retention] requires, and members own equal shares of the
//     partitions. A member that is draining, or has no slot left, keeps only the partitions in which a handler is
//     running. A member that joins interrupts no handler.
//   - Trimmed messages: messages that are trimmed before a group or a durable subscription has handled them are logged,
//     and reported to the Drop hook of the process that trims, whether the consumer is running or not. They are also
//     counted in [Lag], except on a full etcd or when the reserve is used up. A reader without a stored cursor has no
//     count, and only logs a warning; see [After].
//   - Wrong clocks: a host with a wrong clock does not delete fresh messages, within the limits that [MaxAge] states.
//   - Repeated opens: a topic can be opened in every request.
//   - Re-created topics: a message whose publish is acknowledged after its topic was created again is delivered.
//
// Not guaranteed:
//   - Exactly-once effects outside the store.
//   - Any order between publishers other than the commit order.
//
// # Failure handling
//
//   - The response to Publish is lost: the request is resent and applied once. If the context ends first, the error is
//     [client.ErrUncertain].
//   - A message of a [Publisher] fails: that is logged, its [Pending] has the error, and the next Flush or Close reports it.
//     Flush repeats the error until a later commit succeeds.
//   - A consumer's context ends: a subscription yields the context's error and stores its durable cursor. A group
//     member drains, and each partition moves when its handlers have returned, or after [WithDrainTimeout].
//   - A subscriber is slow: it reads from the store. [WithSlow] makes it drop messages or end with [ErrSlow] instead.
//   - A handler fails, panics or times out: the message is retried after [WithBackoff], and becomes a dead letter after
//     [WithMaxAttempts], which is logged. Its key waits, and the partition's other keys continue within the limits
//     that [Snooze] states. With Batches the whole partition waits.
//   - A handler is still running after its stop time, at least 1 s: it is abandoned, logged and counted in [Lag]. It keeps
//     its slot, and its Tx is refused. The member gives up its partitions for a second, so that another one tries the
//     message. If there is none, the message is retried in the same slot. While two of its calls hang, only a third
//     member in which nothing hangs calls it; other attempts fail without a call.
//   - A member has no slot left: its other partitions move. That is at once if all its handlers are abandoned, and
//     otherwise when none has returned for 5 s, the timeout, or four times its slowest recent call, whichever is longest.
//   - A member dies: its partitions move when its lease expires; package client says when that is. The new owner
//     resumes at the stored cursor, so the last 50 ms or 64 messages may be handled again.
//   - A member is paused or cut off: its handlers' contexts end before its lease expires, and its later commits get
//     [ErrLost].
//   - After one death in a partition, [WithMaxCrashes] more members die while the same message is running: it becomes
//     a dead letter. Its last call is delayed and runs alone, so that other work does not bury it. A member that only lost its
//     session does not count, provided that it has joined again 2 s after the message's last takeover.
//   - A value does not decode: a subscription yields a [*DecodeError] and continues. A group counts a failed attempt.
//   - A second subscription uses the same durable name: the first ends with [ErrTaken], also while it is idle.
//   - The cluster is unreachable, or history is compacted: Run, Batches, Serve and subscriptions wait and continue.
//     They end only with their context or a permanent error.
//   - The cluster is re-created or restored: missing topics and groups are created again. Groups and durable
//     subscriptions resume at their restored cursors, and other subscriptions at the time of their last message.
//   - A host's clock is wrong: dead letters expire early or late, and so does a dedup window during which the cluster's
//     leader has changed. For messages, see [MaxAge].
//   - The store is nearly full: publishing gets [client.ErrNoSpace], or a [*client.QuotaError] for the quota of a
//     prefix. A handler's Tx that has no room waits, and a message whose dead letter has none is retried instead.
//     "Near a quota" has the thresholds.
//   - The store is full: trimming continues, and on Latchkey so do consumers. On etcd they wait, and SetRetention trims
//     but cannot store the new limits.
//   - The topic is deleted: publishers and consumers get [ErrNoTopic]. If it is created again, later calls on the
//     same [Topic] value use the new one, with its partitions and retention.
//
// # Gaps
//
// A subscriber misses messages that are trimmed while it is disconnected, slow or stopped. [Msg.Gap] is then true on the
// first message that the loop gets afterwards. That includes a start at a trimmed offset or time, and a durable name
// that resumes. [Earliest] asks for what is left, so it starts without a gap. Messages that [DropOldest] or [WithFilter]
// skips are no gap. Gap is also true:
//   - After the cluster was restored or re-created, and after an offset that is older than the topic or newer than the
//     cluster's revision.
//   - On each message up to the first that decodes, and on each repeat of a durable message whose Tx was refused.
//   - A second time, if the loop got some of the messages that were being deleted.
//
// A subscriber of a quiet topic gets no gap when the messages that it has read are trimmed. If its position is trimmed,
// it looks for missed messages in the store's history. If that history is compacted, or the position is more than 10,000
// revisions old, it cannot tell and reports a gap. This concerns a start with [After], and a subscriber that was
// disconnected before the trimming passes that follow the topic's last message. Those take about 20 seconds, but Merge and
// Match leave them to other processes. A durable name that resumes does not need the history. It gets a needless gap only
// if its last message was trimmed before its cursor was stored.
//
// A gap is not reported in these cases:
//   - A full store has refused to record the trim, and no later pass has recorded it yet.
//   - A topic of Merge or Match is deleted while the loop is disconnected.
//   - A durable subscription ends before it has yielded the message with the gap, and either its filter has skipped a
//     later message or the gap was at the first start of a new name.
//
// # Near a quota
//
// Publishers stop at the same thresholds as the producers of a queue. From 90 % of the quota of the store or of a
// prefix, only a small topic accepts messages, and from 95 % no topic does. Package queue defines "small" under "Near a
// quota".
//
// From 92 % of the store's quota, a group stores only a few more dead letters. Under the quota of a prefix, that limit
// is reached when a quarter of the prefix's reserve is used. A dead letter may use more space if it follows [Discard],
// or if later messages of its partition succeed. A message whose dead letter has no room is delivered again after at
// least 10 s, despite [WithMaxAttempts] or Discard. The later messages of its key wait meanwhile, and eventually its
// whole partition waits. So a run of bad messages can stall a group.
//
// Dead letters keep their space after an outage. They can fill a prefix, and publishing is then refused until they are
// redriven or purged. Limit them with [WithDeadMaxCount] or [WithDeadMaxAge].
//
// A [Msg.Tx] that has no room waits, as package queue describes under "Transactions without room". One exception there
// does not apply: handling a message frees no space, because the message stays until the topic is trimmed.
//
// # The size of a topic
//
// A topic can take [MaxBytes], plus a tenth, plus what is published in 10 s. The last part is at most a quarter of
// MaxBytes for each publishing client, because a client that sends that much trims early. With a limit of 200 MB,
// publishing 1 MB a second needs 200 + 20 + 10 = 230 MB. Four clients at full speed need 200 + 20 + 4 × 50 = 420 MB.
//
// That sum must stay below 90 % of the quota of the store, or of the topic's prefix; see [docs/capacity.md]. Dead
// letters, history that is not compacted yet, and about 350 bytes for each remembered dedup id take further space. On
// etcd, set --auto-compaction-retention=5m, and use a [Publisher] above a few thousand messages a second.
//
// # The size of a cursor
//
// When one key falls behind the others, because it is postponed, busy or slow, the partition's cursor lists each
// message that has passed it. At 12 bytes an offset that is up to 52 KB, and more with longer revisions. Each [Msg.Tx]
// writes the whole cursor, which counts towards the size of its request. So 4,096 messages that pass one other write
// about 100 MB of history, although the partition is not blocked.
//
// Latchkey compacts history beyond --history-bytes, so its default quota does not fill, but watchers have less history
// to resume from. etcd keeps the history until it is compacted, so set its --auto-compaction-retention. No option
// shortens the list. To write less:
//   - Move a message that must wait to a queue.
//   - Create the topic with more partitions. Only one of them has the list, which grows more slowly, to the same limit.
//   - Return nil without Tx if the handler is idempotent. Messages that are handled within 50 ms then share a write.
//
// # Differences from a queue
//
// A consumer group and the workers of package queue use the same names for the same things, but their defaults differ.
// These are the other differences, with the most important first:
//   - After its context has ended, a queue's Run returns nil. A group's Run returns the context's error.
//   - A queue refuses WithConcurrency(0), and any other option value that is out of range, with ErrOption. For a group,
//     WithConcurrency(0) means 1. Other options of a group's Run use the nearest valid value, and log that.
//   - A queue takes WithMaxAttempts, WithMaxCrashes, WithBackoff, WithTimeout, WithSession, WithDeadMaxAge,
//     WithDeadMaxCount and WithLogger in Open. A group takes them in [Group.Run] and [Group.Batches].
//   - A job's Tx commits when the handler returns. [Msg.Tx] takes a function, and commits before it returns.
//   - When a queue is deleted, Run returns ErrNoQueue, and the next enqueue creates the queue again unless it was opened
//     with MustExist. When a topic is deleted, Run and publishing return [ErrNoTopic].
//   - A job can have its own limit of attempts (Attempts). A message has only the group's [WithMaxAttempts].
//   - A job's LastError is stored with the job. A message's is known only to the consumer that made the attempt.
//   - Only a queue limits starts, with WithRate, WithFleetRate, WithPrefetch, WithGroupLimit and WithWeights.
//   - When a handler returns nil, a queue writes the completion at once. A group stores it within 50 ms or 64 messages.
//   - A program pulls jobs with Jobs or Receive, and ends each with Delivery.Finish. It pulls messages with
//     [Group.Batches], and the next iteration or [Batch.Fail] ends a batch.
//   - A queue orders jobs by the option Group, and sets a header with Header. A topic has [Key] and [WithHeader].
//   - A lost claim is ErrClaimLost in a queue, and [ErrLost] in a group. The two errors match each other.
//   - A queue's Dead has Newest and Redrive, its Purge takes the state Dead, and a redriven job keeps its id. A group
//     lists its dead letters with [Group.Dead], its Redrive and Purge take one letter, and a redriven message gets a new
//     offset.
//   - If Open names another number of shards, a queue uses the stored number. If Open names another number of
//     partitions, a topic refuses with [ErrConfig].
//
// # Names and keys
//
// A name consists of non-empty segments separated by "/". It has at most 200 bytes, and no ":", "*" or control
// characters. Group names and durable names are a single segment. A message has at most [MessageBytesMax] bytes, and a
// topic at most 60 partitions.
//
// The keys are "topics/<name>" and those under "topic/<name>:" and "service/<name>:", in the client's namespace;
// [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package pubsub
