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
// among its members, and stores a cursor for each:
//
//	             ┌─► partition 0 ─┬─► member A
//	Publish ─key─┼─► partition 1 ─┘
//	             └─► partition 2 ───► member B
//
// [Merge] and [Match] read several topics in one order.
//
// This package is part of the core. Its extras, which get no new features, are [Merge], [Match] and the deprecated
// request and reply ([Service]). See "Core and extras" in docs/recipes/README.md.
//
// # Guarantees
//
//   - When Publish returns, the message is stored on a majority of members, exactly once.
//   - All subscribers see a topic in one order, the commit order. One publisher's messages are in call order, as long
//     as it has one commit in flight. Offsets are unique in the cluster, and also order messages across topics.
//   - A subscriber gets every retained message once and without gaps, across failovers and compactions, and uses
//     bounded memory.
//   - A group, or a [Durable] subscription, handles each message at least once. Writes in [Msg.Tx] commit with the
//     cursor, exactly once. A message whose commit was refused is delivered again, whatever its handler returns.
//   - Messages with the same key are handled one at a time and in order, across failures and membership changes.
//   - Free slots take a partition's messages in the order of their offsets. With a [WithConcurrency] of 1 and no
//     retries, a partition is handled in exactly that order.
//   - Members own equal shares of the partitions. A member that is draining, or has no slot left, keeps only the
//     partitions in which a handler is running. A member that joins interrupts no handler.
//   - Messages are kept as long as the [Retention] requires. A topic exceeds its limits by at most a tenth plus one
//     trimming pass. A new topic needs a limit, or [Unlimited]. An unused topic is trimmed by its next consumer, before
//     that reads, and by the clients that use other topics of its namespace.
//   - Messages that are trimmed before a group or a durable subscription has handled them are counted in [Lag], logged,
//     and reported to the Drop hook of the process that trims, whether the consumer is running or not.
//
// Not guaranteed:
//   - Exactly-once effects outside the store.
//   - Any order between publishers other than the commit order.
//   - A count of the trimmed messages for a reader without a stored cursor. Every reader logs a warning when it begins or
//     resumes at a position that is trimmed.
//   - A stored count of what is trimmed on a full etcd, or when the reserve is used up. The process that trims logs it.
//     The first pass that can write again usually sets TrimmedUnknown in [Lag], and readers then warn. It can miss a small
//     deletion, and a consumer that has moved on by then; see "Messages that were not handled" in docs/recipes/pubsub.md.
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
//   - A handler times out in one member: the partition moves to a member in which the message has not, for the next attempt.
//   - A handler is still running after its stop time, at least 1 s: it is abandoned, logged and counted in [Lag]. It keeps
//     its slot, and its Tx is refused. The member gives up its partitions for a second, so that another one tries the
//     message. If there is none, the message is retried in the same slot. While two of its calls hang, only a third
//     member in which nothing hangs calls it; other attempts fail without a call.
//   - A member has no slot left: its other partitions move. That is at once if all its handlers are abandoned, and
//     otherwise when none has returned for 5 s, the timeout, or four times its slowest recent call, whichever is longest.
//   - A member dies: its partitions move when its lease expires, after one TTL. Each change of the cluster's leader can
//     add a full TTL. The new owner resumes at the stored cursor, so the last 50 ms or 64 messages may be handled again.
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
//   - A host's clock is wrong: a lease measures ages too, so messages expire at most a fifth of [MaxAge] plus 2 s early.
//     After a change of the cluster's leader, it ends a dedup window early or late. Dead letters, and releases before 0.3.0, go by the hosts' clocks alone.
//   - The store is 90 % full: publishing gets [client.ErrNoSpace], unless the topic holds less than a quarter of what
//     is free below 95 %.
//   - The store is full: trimming continues, and on Latchkey so do consumers. On etcd they wait, and SetRetention trims
//     but cannot store the new limits.
//   - The quota of a prefix is 90 % full: publishing gets a [*client.QuotaError]. Trimming and consumers continue at a full
//     prefix, but a message whose Tx adds keys or bytes there waits for space once half of the reserve is used.
//   - Messages fail beyond 92 % of the quota of the store or a prefix: one whose dead letter has no room is retried instead.
//   - The topic is deleted: publishers and consumers get [ErrNoTopic]. If it is created again, later calls on the
//     same [Topic] value use the new one, with its partitions and retention.
//
// # Names and keys
//
// A name consists of non-empty segments separated by "/". It has at most 200 bytes, and no ":", "*" or control
// characters. Group names and durable names are a single segment. A message has at most [MessageBytesMax] bytes, and a
// topic at most 60 partitions.
//
// The keys are "topics/<name>" and those under "topic/<name>:" and "service/<name>:", in the client's namespace;
// docs/internals/keys.md describes them.
package pubsub
