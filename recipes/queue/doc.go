// Package queue is a durable work queue. Each job runs at least once, and the writes that its handler makes in the
// job's transaction commit exactly once.
//
//	q, err := queue.Open[Mail](ctx, c, "mail")
//	id, err := q.Enqueue(ctx, Mail{To: "ada@example.org"})
//	err = q.Run(ctx, func(ctx context.Context, j *queue.Job[Mail]) error {
//		return send(ctx, j.Value) // nil completes the job; an error retries it
//	})
//
// By default, values are stored as JSON, and Run handles up to four times GOMAXPROCS jobs at once. To shut a worker
// down, cancel the context of Run and wait for Run to return.
//
// The entry points, by task:
//   - Add jobs: [Queue.Enqueue] adds one job, [Queue.EnqueueBatch] adds several atomically, and [Queue.Producer]
//     returns a [Producer], which adds many small jobs efficiently.
//   - Add a job in your own transaction with [Queue.EnqueueTx], or on a schedule with [Queue.Cron].
//   - Control when a job runs: give it a [Delay], a [Priority], or a [Group] whose jobs run in order.
//   - Avoid duplicates: give a job a [Unique] key. [Replace] replaces the job that has a given key, and
//     [Queue.CancelUnique] removes that job.
//   - Run jobs: [Queue.Run] calls a handler for each job. With [Queue.Jobs] and [Queue.Receive], your code pulls the
//     jobs instead.
//   - Get a job's result: enqueue the job with [KeepResult], and call [Queue.Wait].
//   - Inspect and manage a queue: use [Queue.Stats], [Queue.Items], [Queue.Cancel], [Queue.Pause] and [Queue.Dead].
//   - Test a handler without a server: call it with a job from [NewJob].
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/queue.md.
//
// This package is part of Latchkey's core. Only [Queue.Receive], [WithWeights] and [WithFleetRate] are extras: they
// stay backward compatible, but get no new features. See [Core and extras].
//
// # States and terms
//
// A job moves through these states:
//
//	delayed ──► ready ──► running ──► done (deleted)
//	   ▲          ▲          │
//	   │          ├──────────┤ the worker stops or dies
//	   └──────────┼──────────┤ the attempt fails
//	              │          ▼ too many failures or crashes
//	              └──────── dead
//	               Redrive
//
// The sections below use these terms:
//   - A worker is a running call of Run, Jobs or Receive. It has one slot for each job that it may run at once.
//   - A queue is divided into shards, 32 by default, so that several workers can take jobs at once. One worker at a
//     time owns a shard.
//   - A worker claims a job before it runs the job: it records in the store that the job is its own. The claim depends
//     on the worker's session, a lease that the client keeps renewing.
//   - A job's Tx is the transaction that [RawJob.Tx] returns. It commits when the handler returns nil.
//   - A dead letter is a job that is no longer retried. To redrive a dead letter is to put it back into the queue.
//   - A packed job is one that a [Producer] has stored in one key together with other jobs. That key is called a chunk.
//   - The stop time is how long a handler has to return after its context has ended. It is 2 s by default; see
//     [client.SessionStopTime]. If a handler has not returned by then, the worker treats it as hung and abandons it:
//     the worker stops waiting for the handler, and ignores its result.
//
// # Guarantees
//
//   - Durability: when Enqueue returns, the job is stored on a majority of the cluster's members. The job stays until
//     it is done, canceled, replaced or purged, expires by its [TTL], or becomes a dead letter. A dead letter stays
//     until it is redriven, purged, or deleted by [WithDeadMaxAge] or [WithDeadMaxCount].
//   - Arguments: when a call has returned, the caller may change or reuse the values that it passed.
//   - At least once: a job is done only after its handler has returned nil. The job runs again if its worker dies or
//     loses its session before the completion is stored.
//   - Transactions: the writes that a handler stages in [RawJob.Tx] commit together with the job's completion, exactly
//     once.
//   - Slow transactions: a job that [Queue.EnqueueTx] has staged can be committed no matter how long the caller works
//     before the commit.
//   - Shard order: within a shard (one of the parts into which a queue is divided), workers take the jobs of one
//     priority in the order in which the jobs were committed.
//   - Group order: the jobs of a [Group] run one at a time, in the order in which they were committed. Priorities,
//     delays, retries and crashes do not change that order.
//   - Resharding: after [Queue.Reshard] has changed the number of shards, the jobs of a group keep their order. They
//     wait only for earlier jobs of the same group.
//   - Ways to enqueue: group order, [Unique] keys and [WithMaxLength] apply to every way of adding a job, including
//     Cron and Redrive. Every way of adding a job also checks that the job's delay ends before its [TTL] does.
//   - Combined options: no combination of options weakens the guarantees of order and uniqueness, or the limits on
//     attempts, queue length, concurrency and rate.
//   - Replaced jobs: [Replace] cancels the job that holds a unique key and adds the new job, or it does neither. A job
//     that Replace or [Queue.CancelUnique] has canceled commits nothing afterwards, and is not retried.
//   - Late requests: a Replace or CancelUnique request that is delayed in the network does not undo a later one for the
//     same unique key. If no job held the key when the delayed request was made, the delayed request can still take
//     effect in two cases: it arrives more than 30 s after the later request, or the later request was a CancelUnique
//     on a full store.
//   - Windows: a unique key with a [Window] stays taken for the given time, even if the cluster's leader changes
//     meanwhile.
//   - Free slots: a ready job starts within 2 s if a worker that may run it is below its limit of concurrent jobs. The
//     start can take longer if so many jobs arrive at once in one shard (one part of the queue) that running them needs
//     more than about 50 workers. A worker that cannot start its jobs soon releases those jobs and its shards to other
//     workers.
//   - Faulty handlers: with Run, Jobs and Receive, no job is lost if a handler changes or keeps the job that it was
//     given, commits twice, ignores a refused commit, panics, or hangs in one process.
//   - Timeouts: after a job has timed out, its next attempt is reserved for workers in which it has not timed out.
//     [WithTimeout] says how long the reservation lasts. So a faulty worker in which every job times out causes no dead
//     letters, as long as a healthy worker has capacity for more jobs.
//   - Hung jobs: if a job's handler never returns, even after its context has ended, the job's attempts count as
//     failures. Such a job reduces the concurrency of two workers by one each. A handler that is only slow is never
//     treated as hung before its context has ended.
//   - Crashes of workers: before a worker calls the handler, it records in the store that it has taken the job. So the
//     queue can count how often a job's worker has crashed, separately from the job's failed attempts. A crash does not
//     make a dead letter of a job that had not started; see [WithMaxCrashes].
//   - Lost sessions of workers: if a worker's session (its lease in the cluster) expires and the worker continues with
//     a new session, that does not make any job a dead letter.
//   - Expired jobs: a job that expires by its TTL is counted once in [Stats]. Workers log expired jobs and dead
//     letters, and report them to the hooks in [client.Config].
//   - Packed jobs: a [Producer] can pack several jobs into one key. Canceling one of those jobs does not affect the
//     others.
//   - Repeated opens: a program can call [Open] for every request that it serves.
//   - Re-created queues: a queue that is deleted and created again inherits no keys from the old queue, and no state
//     that clients had cached.
//
// The queue does not guarantee the following:
//   - Jobs in different shards (the parts into which a queue is divided) can start in any order. There is also no order
//     between jobs that a [Producer] has packed into one key and other jobs.
//   - While one worker takes over a part of the queue from another worker, a job can start before one of a higher
//     priority.
//   - A delayed job may not start exactly on time.
//   - A canceled or replaced job can still start, because its worker may not have seen the change yet.
//   - A job can run in two workers at once, because a worker that is cut off from the cluster continues until it
//     notices. Even then, the writes in [RawJob.Tx] commit at most once. The handler's other effects can happen twice.
//
// # When a handler fails
//
//   - The handler returns an error, panics or exceeds [WithTimeout]: the attempt fails, and the job is retried after a
//     backoff. By default, the backoff grows from 1 s to 10 minutes, and the job becomes a dead letter after 20 failed
//     attempts. [WithBackoff] and [WithMaxAttempts] change these defaults. A handler can choose another outcome by
//     returning [Retry], [Snooze] or [Discard].
//   - The store refuses the job's Tx: the attempt fails, unless the cause is a conflict with another write or a full
//     store. In those two cases the worker tries again after a backoff, and counts no failure. The worker logs that it
//     tries again, and [Stats] shows that too.
//   - The handler hangs: after the handler's context has ended, the worker waits for the time set by
//     [client.SessionStopTime], 2 s by default, and for at least 1 s. Then the worker abandons the handler, which means
//     that it stops waiting. The worker logs the abandoned handler, counts it in [Stats], and reports it to the
//     client's hooks. The handler still counts towards [WithConcurrency] until it returns, and the writes in its Tx are
//     discarded. The job's next attempt goes to another worker if possible, and may run while the abandoned handler is
//     still running; see [Handler].
//   - So many handlers hang that a worker cannot start any job: the worker leaves its part of the queue to other
//     workers until one of those handlers returns.
//
// # When a worker stops or crashes
//
//   - The context of Run ends: the worker at once gives the jobs that it has taken but not started back to the queue.
//     Its running jobs have 20 s to finish, or the time set by [WithDrainTimeout].
//   - The worker's process dies: other workers take over its jobs when the lease of its session expires, after about
//     10 s by default. Changes of the cluster's leader can delay that; see "Sessions and trust" in package client. Each
//     job that the worker had taken, whether started or not, counts one crash towards [WithMaxCrashes].
//   - Workers die repeatedly while they run the same job: by default, the fifth crash makes the job a dead letter, even
//     if it has attempts left. [WithMaxCrashes] sets that limit, and says which crashes count.
//   - The worker loses its session, for example in an outage: the contexts of its jobs end with [ErrClaimLost]. Those
//     jobs can still commit, but only until another worker takes them over. The worker waits a limited time for the
//     handlers to return (see [Handler]), and continues with a new session. The lost session then does not count
//     towards the jobs' [WithMaxCrashes]. It does count if Run returns instead of continuing, as Run does with
//     [WithSession].
//
// # Other failures
//
//   - The response to an enqueue is lost: the client sends the request again, and the job is added once. Enqueue
//     returns [client.ErrUncertain] only if its context or session ends before a response arrives, or if the queue or
//     the cluster is re-created meanwhile.
//   - A [Producer] cannot enqueue a job: the error is logged, and the job's [Pending] returns it. The next Flush or
//     Close reports it too.
//   - The cluster is unreachable, or has compacted the history that a watch needs: Run, Jobs, Receive, Cron, Wait and a
//     Producer do not fail. They continue as soon as they can. Requests, such as Enqueue, time out while the cluster is
//     unreachable.
//   - The store is nearly full: enqueueing fails with [client.ErrNoSpace], and a job's Tx waits until the store has
//     room for its writes. See "Near a quota".
//   - The queue is deleted: its workers, and calls such as Pause, return [ErrNoQueue]. The next enqueue creates the
//     queue again. Each call uses the settings of the queue that exists when the call starts. If that queue is deleted
//     and created again during the call, the call does not change the new queue.
//   - The cluster is replaced by a new, empty one: the queue is created again, unless it was opened with [MustExist].
//     Wait returns [ErrNotFound] for the jobs that were lost.
//   - A host's clock is wrong: delayed jobs, cron entries, and the expiry of jobs and dead letters can all be early or
//     late. A wrong clock also shifts the end of a [Window], but only if the cluster's leader has changed during the
//     window.
//
// # Waits and requests
//
// The comments in this package distinguish two kinds of call: waits and requests.
//
// A wait, such as [Queue.Run], continues through an outage. It lasts until it succeeds, fails permanently, or its
// context ends.
//
// A request, such as [Queue.Enqueue], has a time limit. If its context has no deadline, the limit is
// [client.Config].RequestTimeout. A request that works through many jobs, such as Purge, makes several calls to the
// server. The limit then applies to each of those calls, so the whole request can take longer.
//
// # Limits and keys
//
//   - The size of a job is limited to about 1 MiB. The same limit applies to the total size of the jobs in one
//     [Queue.EnqueueBatch]. A job's result is limited to 1 MiB.
//   - One EnqueueBatch takes at most 90 jobs. Towards that limit, each [Unique] key counts as one more job. A job with
//     [Replace] counts as five, including its key.
//   - A queue has at most 1,024 shards and 8 priorities.
//   - A duration above 100 years, such as math.MaxInt64, means forever.
//
// The comment of [Open] gives the rules for a queue's name. Open refuses a cluster that stores Kubernetes objects,
// unless [AllowKubernetes] is given.
//
// All keys of a queue are under "q/<name>/"; [docs/internals/keys.md] describes them.
//
// # Long backlogs
//
// A long backlog does not usually make an enqueue, the start of a worker, or Stats read more keys. The exceptions are
// described at [Queue.Stats], [WithMaxLength], [Group], [Queue.Get] and [Queue.Resolve]. The exceptions have two
// causes. To count the jobs that a [Producer] has packed together, the client must list every key that holds such jobs.
// To learn a job's group, the client must read the job's value.
//
// [Replace] and [Queue.CancelUnique] can be slower in a queue with many delayed jobs, because they may have to search
// for the job that they cancel. A job that was never delayed needs no search. Neither does a job that was enqueued with
// Replace in the last 30 s, unless a retry or another change has since moved the job to a different key in the store.
// For any other job, the server scans the delayed jobs of one shard (one of the parts into which the queue is divided).
// If the job was retried, snoozed or rescheduled, the client also lists the keys of the jobs that are due before it.
// With more shards, both the scan and the list are shorter.
//
// The response to every read of a key range includes the number of keys in the whole range. A Latchkey server finds
// that number without visiting the keys, so a long backlog does not make the count slow. That also holds for a read at
// an older revision, as long as the changes since that revision are among the 16 MiB of recent changes that the server
// keeps in memory.
//
// # Near a quota
//
// A quota limits the size of the store, or of the keys under a prefix. Even a backlog that takes only a tenth of a
// quota can fill the quota if its jobs fail; see "Retries without room".
//
// When a quota that covers the queue is nearly used up, producers and workers limit their own writes, so that the queue
// can still drain. Each of these thresholds is the share of the quota that is in use:
//
//	90 %   Only a small queue accepts new jobs. A retried job is stored without its error and its list of failed attempts.
//	92 %   Dead letters are stored without those details too. Retries are kept in the worker's memory instead of the store.
//	94 %   A handler that enqueues or publishes in its Tx may have to wait.
//	95 %   No queue accepts new jobs from a producer.
//
// A refused enqueue returns [client.ErrNoSpace], or a [*client.QuotaError] if the quota is that of a prefix. Producers
// notice a new quota of a prefix within 10 s. A producer that lacks permission to call Status cannot see how full the
// store is. Only [WithMaxLength] then keeps that producer from filling the store.
//
// Between 90 % and 95 % of a quota, only a small queue accepts new jobs. A queue counts as small if its size is at most
// a quarter of the space that remains until the usage reaches 95 %. With the default quota, that is 27 MB at a usage of
// 90 %, and 5 MB at 94 %. Under the quota of a prefix, a small queue must also be no larger than 256 KiB. A producer
// that lacks permission to read its queue treats the queue as large.
//
// However full the quota is, workers still store a few retries and dead letters. Every attempt also adds to the store's
// history of revisions, even if its failure is not stored. When only a few MiB are free, that history can raise the
// store's NOSPACE alarm for some seconds at a time. The file recipes/internal/space/rules.go has the exact limit for
// each kind of write.
//
// When the store is completely full, Stats, Cancel, CancelUnique, Purge and Delete still work. On Latchkey with cluster
// version 2 or later, workers continue to drain the queue. They write to the reserve, which is extra space above the
// quota; see [client.WithReserve]. With an earlier cluster version, workers wait for space. Canceling a running job
// then does not stop its handler, but the job's Tx does not commit.
//
// # Transactions without room
//
// If a quota has no room for the writes in a job's Tx, the worker waits for space. The wait is logged, and does not
// count as an attempt. A worker that is shutting down waits for space only until [WithDrainTimeout] has passed. The
// command "latchkey queue work" waits for that time plus the value of its --ttl flag. If the job's completion could not
// be stored by then, the job runs again.
//
// A Tx can lack room if handlers store more data than the completion of their jobs deletes. When a prefix has reached
// its quota, handlers' transactions may still fill half of the prefix's reserve, which is extra space above the quota.
// The keys that the handlers write, the jobs' results, and the jobs that handlers add to their own queue all count
// towards that half. Once that half is full, a transaction commits only if it frees as much space as it adds. A
// handler's writes outside its Tx cannot use the reserve.
//
// A Tx can also lack room if it enqueues or publishes to a queue or topic that has a backlog. When more than 94 % of a
// quota is in use, such a Tx waits, with these exceptions:
//   - Under the store's quota, the Tx does not wait if the receiving queue or topic is small, as defined in "Near a
//     quota".
//   - The Tx does not wait if the job that it completes is at least as large as what it adds, and both count towards
//     the same quota. For example, the handler of a 1 kB job can enqueue a job of 500 bytes without waiting, but not
//     one of 2 kB. Under the quota of a prefix, this exception does not apply to a job that a [Producer] has packed
//     into one key with other jobs, because the space of such a job is freed later.
//   - Under the quota of a prefix, the Tx does not wait if it enqueues into the job's own queue. It also does not wait
//     if the receiving queue or topic is empty, or stays within 256 KiB.
//
// So near a quota, each stage of a pipeline of queues runs only as fast as the next stage. Two queues that enqueue into
// each other can stop entirely. That happens if both have a backlog, and the new jobs are larger than the jobs that
// enqueue them.
//
// # Retries without room
//
// A failed job takes more space than a new one, because its error and its counts of attempts are stored. A failed job
// also needs an additional key if it is in a [Group], or if a [Producer] has packed it into one key with other jobs.
// Small packed jobs can thus grow to eleven times their size when they fail. So a backlog that took a tenth of the
// quota can fill the whole quota. [docs/capacity.md] helps to choose the quota.
//
// Near a quota, workers store less about failures, so that the queue can drain when its handlers succeed again. First
// they omit the errors. If space is still short, they log "no room to store retries", and leave a failed or snoozed job
// unchanged in the store. That job keeps its place in its [Group], and the worker is free to run another job. The
// client keeps the failed job's attempts and delay in memory. That takes about 700 bytes for each key that holds such
// jobs, and 24 bytes for each job that a [Producer] has packed into a shared key. While retries are kept only in
// memory, these rules apply:
//   - Other processes do not know a failed job's delay and attempts. They can run the job before its delay has passed,
//     and with a lower value of Attempt. Each process counts its own attempts, so together the processes can exceed
//     [WithMaxAttempts]. A handler that must not act early has to check the time itself.
//   - Other workers still get the first chance to retry a failed job. If the queue has other workers, the job's first
//     two timeouts do not count towards [WithMaxAttempts].
//   - A job whose retry is kept only in memory appears as ready in Stats and Get, although it is waiting for its delay.
//     Calling [Queue.Reschedule] with the current time does not make that job run sooner.
//   - Each call of Receive has to read and skip all the jobs whose retries are waiting in memory. Use Run or Jobs for a
//     large backlog.
//   - If a [Producer] has packed a failed job into one key with other jobs, the failed job is retried only when those
//     other jobs have stopped running. Until then, no other worker can take them.
//   - A dead letter needs an additional key if its job has [KeepResult], or was packed with other jobs by a [Producer].
//     If the quota has no room for that key, the job is retried after at least 10 s instead, despite WithMaxAttempts or
//     [Discard]. Many such jobs can block the healthy jobs until space is freed.
//
// Failing jobs can delay healthy jobs near a quota, because a worker must store two kinds of progress record that it
// cannot keep only in memory. If a [Producer] has packed jobs into one key, and some of them succeed while many fail,
// the worker records which jobs have succeeded. If a job with a [TTL] has started, the worker records the start, after
// which the job never expires. Each record takes an additional key. If the quota has no room for that key, the worker
// logs that and keeps the failing jobs. Healthy jobs then have to wait, and can expire by their own TTL meanwhile.
//
// A worker that shuts down stores its records of succeeded and started jobs even if the quota is full: one key for each
// job that it may run at once. Those keys use the reserve, the extra space above the quota that workers need to drain
// the queue. If workers store a thousand or more such keys while the handlers keep failing, too little of the reserve
// may remain. In that case, raise the quota.
//
// # On etcd
//
// A queue also works on etcd, with these differences:
//   - etcd keeps all history unless --auto-compaction-retention is set. A queue's history takes about: jobs per second
//     × changes per job × seconds of retention × (job size + 300 bytes). For "changes per job", use 2 to 3, or about
//     0.1 for jobs that a [Producer] packs together into one key.
//   - etcd visits every key of a range to count the keys. So counting jobs, and reading each page of [Queue.Items],
//     takes time in proportion to the backlog.
//   - On etcd before 3.6, producers do not stop at the thresholds that "Near a quota" lists. Only [WithMaxLength] keeps
//     them from filling the store.
//   - etcd's NOSPACE alarm stays until an operator clears it. Compact often, so that the revisions which the jobs'
//     attempts write do not fill the store and raise the alarm.
//   - When etcd is full, workers wait for space. Canceling a running job then does not stop its handler, but the job's
//     Tx does not commit.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package queue
