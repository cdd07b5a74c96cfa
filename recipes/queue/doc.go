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
// This package is part of Latchkey's core. Within it, [Queue.Receive], [WithWeights] and [WithFleetRate] are extras:
// they stay backward compatible, but get no new features. See [Core and extras].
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
//   - The stop time is how long a handler has to return after its context has ended. It is a setting of the session,
//     2 s by default. A handler that takes longer hangs, and the worker abandons it: the worker stops waiting, and
//     ignores the handler's result.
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
//   - Shard order: within a shard, workers claim the jobs of one priority in the order in which the jobs were
//     committed.
//   - Group order: the jobs of a [Group] run one at a time, in the order in which they were committed. Priorities,
//     delays, retries and crashes do not change that order.
//   - Resharding: after [Queue.Reshard] has changed the number of shards, the jobs of a group keep their order. They
//     wait only for earlier jobs of the same group.
//   - Ways to enqueue: group order, [Unique] keys and [WithMaxLength] apply to every way of adding a job, including
//     Cron and Redrive. So does the check that a job's delay ends before its TTL.
//   - Combined options: the limits on order, uniqueness, attempts, queue length, concurrency and rate hold with any
//     combination of options.
//   - Replaced jobs: [Replace] cancels the job that holds a unique key and adds the new job, or it does neither. A job
//     that Replace or [Queue.CancelUnique] has canceled commits nothing afterwards, and is not retried.
//   - Late requests: a Replace or CancelUnique request that is delayed in the network does not undo a later one for the
//     same unique key. If no job held the key when the delayed request was made, this protection has two limits. It
//     ends 30 s after the later request, and it is absent if the later request is a CancelUnique on a full store.
//   - Windows: a unique key with a [Window] stays taken for the given time, even if the cluster's leader changes
//     meanwhile.
//   - Free slots: a ready job starts within 2 s if a worker that may run it has a free slot. The exception is a burst
//     of jobs in one shard that needs more than about 50 workers. A worker keeps its shards and claimed jobs only while
//     it can start those jobs soon.
//   - Faulty handlers: with Run, Jobs and Receive, these mistakes of a handler lose no job: changing or keeping the job
//     that it was given, committing twice, ignoring a refused commit, panicking, and hanging in one process.
//   - Timeouts: after a job has timed out, its next attempt is reserved for workers in which it has not timed out.
//     [WithTimeout] says how long the reservation lasts. So a faulty worker in which every job times out causes no dead
//     letters, as long as a healthy worker has free slots.
//   - Hung jobs: a job whose handler always hangs occupies one slot in each of two workers, and its attempts count as
//     failures. A handler that is only slow is not abandoned while its context has not ended.
//   - Crashes of workers: a worker stores its claim before it calls the handler, so each job has a count of crashes,
//     separate from its count of failures. A crash does not make a dead letter of a job that had not started; see
//     [WithMaxCrashes].
//   - Lost sessions of workers: a worker that loses its session and continues with a new one causes no dead letters.
//   - Expired jobs: a job that expires by its TTL is counted once in [Stats]. Workers log expired jobs and dead
//     letters, and report them to the hooks in [client.Config].
//   - Packed jobs: canceling a packed job does not affect the other jobs of its chunk.
//   - Repeated opens: a program can call [Open] for every request that it serves.
//   - Re-created queues: a queue that is deleted and created again inherits no keys from the old queue, and no state
//     that clients had cached.
//
// The queue does not guarantee the following:
//   - There is no order between jobs of different shards, or between packed jobs and other jobs.
//   - While a shard moves to another worker, a job can start before one of a higher priority.
//   - A delayed job may not start exactly on time.
//   - A canceled or replaced job can still start, because its worker may not have seen the change yet.
//   - A job can run in two workers at once, because a worker that is cut off from the cluster continues until it
//     notices. Only the job's Tx is protected against that: it commits at most once.
//
// # When a handler fails
//
//   - The handler returns an error, panics or exceeds [WithTimeout]: the attempt fails, and the job is retried after a
//     backoff. By default, the backoff grows from 1 s to 10 minutes, and the job becomes a dead letter after 20 failed
//     attempts. See [WithBackoff] and [WithMaxAttempts], and for other outcomes [Retry], [Snooze] and [Discard].
//   - The store refuses the job's Tx: the attempt fails, unless the cause is a conflict with another write or a full
//     store. In those two cases the worker tries again after a backoff, and counts no failure. It logs the repeat, and
//     [Stats] shows it.
//   - The handler hangs: the worker abandons the handler one stop time after its context has ended, but waits at least
//     1 s. The worker logs that, counts it in [Stats], and reports it to the client's hooks. The abandoned handler
//     keeps its slot, and its Tx is discarded. The job's next attempt goes to another worker if possible, and may run
//     while the abandoned handler is still running; see [Handler].
//   - All slots of a worker hold abandoned handlers: the worker leaves its shards to other workers until one of those
//     handlers returns.
//
// # When a worker stops or crashes
//
//   - The context of Run ends: the worker at once returns the jobs that it has claimed but not started. Its running
//     jobs have 20 s to finish, or the time set by [WithDrainTimeout].
//   - The worker's process dies: other workers take over its jobs when the lease of its session expires, after about
//     10 s by default. Changes of the cluster's leader can delay that; see "Sessions and trust" in package client. The
//     crash is counted for each job that the worker had claimed.
//   - Workers die repeatedly with the same job: by default, the fifth crash makes the job a dead letter, even if it has
//     attempts left. [WithMaxCrashes] sets that limit, and says which crashes count.
//   - The worker loses its session, for example in an outage: the contexts of its jobs end with [ErrClaimLost]. Those
//     jobs can still commit, but only until another worker takes them over. The worker gives the handlers their stop
//     time (see [Handler]), and continues with a new session. The loss then does not count as a crash. It does count as
//     a crash if Run returns instead, as it does with [WithSession].
//
// # Other failures
//
//   - The response to an enqueue is lost: the client sends the request again, and the job is added once. Enqueue
//     returns [client.ErrUncertain] only if its context or session ends before a response arrives, or if the queue or
//     the cluster is re-created meanwhile.
//   - A [Producer] cannot enqueue a job: the error is logged, and the job's [Pending] returns it. The next Flush or
//     Close reports it too.
//   - The cluster is unreachable, or has compacted the history that a watch needs: Run, Jobs, Receive, Cron, Wait and a
//     Producer wait, and continue when they can. Requests, such as Enqueue, time out while the cluster is unreachable.
//   - The store is nearly full: enqueueing fails with [client.ErrNoSpace], and a job's Tx waits if it has no room. See
//     "Near a quota".
//   - The queue is deleted: its workers, and calls such as Pause, return [ErrNoQueue]. The next enqueue creates the
//     queue again. A call uses the settings of the queue that exists when the call starts, and never changes a queue of
//     the same name that is created later.
//   - The cluster is replaced by a new, empty one: the queue is created again, unless it was opened with [MustExist].
//     Wait returns [ErrNotFound] for the jobs that were lost.
//   - A host's clock is wrong: delays end and cron entries fire too early or too late, and jobs and dead letters expire
//     too early or too late. A wrong clock also shifts the end of a [Window], but only if the cluster's leader has
//     changed during the window.
//
// # Waits and requests
//
// The comments in this package distinguish two kinds of call: waits and requests.
//
// A wait, such as [Queue.Run], continues through an outage. It lasts until it succeeds, fails permanently, or its
// context ends.
//
// A request, such as [Queue.Enqueue], has a time limit. If its context has no deadline, the limit is
// [client.Config].RequestTimeout. A request that works through many jobs, such as Purge, gets that time for each of its
// steps.
//
// # Limits and keys
//
//   - A job has at most about 1 MiB, and so have all the jobs of one [Queue.EnqueueBatch] together. A result has at
//     most 1 MiB.
//   - In one EnqueueBatch, the number of jobs plus the number of unique keys is at most 90.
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
// The number of keys that enqueueing, starting a worker and Stats read does not usually grow with the backlog. The
// exceptions are described at [Queue.Stats], [WithMaxLength], [Group], [Queue.Get] and [Queue.Resolve]. They have two
// causes: counting packed jobs means reading the key of each chunk, and finding a job's group means reading the job's
// value.
//
// [Replace] and [Queue.CancelUnique] find a job without a search if the job was never delayed. They also need no search
// if the job was enqueued with Replace in the last 30 s, and has not been moved to another key since, as a retry does.
// Otherwise the server scans the delayed jobs of one shard. If the job was retried, snoozed or rescheduled, the client
// also lists the keys of the jobs that are due before it. With more shards, both the scan and the list are shorter.
//
// The response to every read of a key range includes the number of keys in the whole range. Latchkey finds that number
// without visiting the keys. It does so even for a read at an older revision, as long as the changes since that
// revision are among the 16 MiB of events that it keeps in memory.
//
// # Near a quota
//
// This section applies only when the store, or a key prefix that contains the queue, has used 90 % of its quota or
// more. Producers and workers then limit their own writes, so that the queue can still drain. Each threshold is a share
// of the quota:
//
//	90 %   Only a small queue accepts new jobs. A retried job is stored without its error and its list of failed attempts.
//	92 %   Dead letters are stored without those details too. Retries are kept in the worker's memory instead of the store.
//	94 %   A handler that enqueues or publishes in its Tx may have to wait.
//	95 %   No queue accepts new jobs from a producer.
//
// A refused enqueue returns [client.ErrNoSpace], or a [*client.QuotaError] if the quota is that of a prefix. Producers
// notice a new quota of a prefix within 10 s. A producer that lacks permission to call Status cannot apply the
// thresholds, and then only [WithMaxLength] protects the store.
//
// A queue counts as small if its size is at most a quarter of the space that remains until the usage reaches 95 %. With
// the default quota, that is 27 MB at a usage of 90 %, and 5 MB at 94 %. Under the quota of a prefix, a small queue
// must also be no larger than 256 KiB. A producer that lacks permission to read its queue treats the queue as large.
//
// A few retries and dead letters are stored at any usage. Every attempt also adds to the store's history of revisions,
// even if its failure is not stored. When only a few MiB are free, that history can raise the store's NOSPACE alarm for
// some seconds at a time. The file recipes/internal/space/rules.go has the exact limit for each kind of write.
//
// When the store is completely full, Stats, Cancel, CancelUnique, Purge and Delete still work. On Latchkey with cluster
// version 2 or later, workers continue to drain the queue. They write to the reserve, which is extra space above the
// quota; see [client.WithReserve]. With an earlier cluster version, workers wait for space. Canceling a running job
// then does not stop its handler, but the job's Tx does not commit.
//
// Transactions without room: if the quota has no room for a job's Tx, the worker waits for space. The wait is logged,
// and does not count as an attempt. A worker that is shutting down waits until [WithDrainTimeout] has passed, and the
// command "latchkey queue work" waits longer by the value of its --ttl flag. If the job's completion could not be
// stored by then, the job runs again. A Tx can lack room for two reasons.
//
// The first reason is that handlers store more than their completed jobs free. When a prefix has reached its quota,
// handlers' transactions may fill half of the prefix's reserve. The keys that they write, their results, and the jobs
// that they add to their own queue all count towards that half. Once it is used, a transaction commits only if it frees
// as much space as it adds. A handler's writes outside its Tx cannot use the reserve.
//
// The second reason is that the Tx enqueues or publishes to a queue or topic that has a backlog. Above 94 % of a quota,
// such a Tx waits, except in these cases:
//   - The quota is that of the store, and the receiving queue or topic is small.
//   - Completing the job frees at least as much space as the Tx adds, under the same quota. For example, a job of 1 kB
//     can enqueue a job of 500 bytes, but not one of 2 kB. Under the quota of a prefix, this exception does not apply
//     to a packed job, because the space of a packed job is freed later.
//   - The quota is that of a prefix, and the receiving queue or topic is the job's own queue, is empty, or stays within
//     256 KiB.
//
// So near a quota, each stage of a pipeline of queues runs only as fast as the next stage. Two queues that enqueue into
// each other can stop entirely. That happens if both have a backlog, and the new jobs are larger than the jobs that
// enqueue them.
//
// Retries without room: a failed job takes more space than a new one, because its error and its counts are stored. A
// failed job that is packed, or that is in a group, also needs an additional key. Small packed jobs can thus grow to
// eleven times their size, so a backlog that took a tenth of the quota can fill it. [docs/capacity.md] helps to choose
// the quota.
//
// Near a quota, workers store less about failures, so that the queue can drain when its handlers succeed again. First
// they omit the errors. If space is still short, they log "no room to store retries", and leave a failed or snoozed job
// unchanged in the store. The job frees its slot, and keeps its place in its group. The client keeps the job's attempts
// and delay in memory, which takes about 700 bytes for each key and 24 bytes for each packed job. While retries are
// kept only in memory, these rules apply:
//   - Another process can run the job before its delay has passed, and with a lower value of Attempt. Each process
//     counts its own attempts, so together the processes can exceed [WithMaxAttempts]. A handler that must not act
//     early has to check the time itself.
//   - A failed job is still offered to other workers first. If the queue has other workers, the job's first two
//     timeouts do not count as attempts.
//   - Stats and Get show the job as ready, so rescheduling it to the present time has no effect.
//   - Each call of Receive has to read and skip all the jobs that are waiting for such a retry. Use Run or Jobs for a
//     large backlog.
//   - A packed job is retried only when the other jobs of its chunk have stopped running. Until then, those other jobs
//     stay with their worker.
//   - A dead letter needs an additional key if its job is packed or has [KeepResult]. If that key has no room, the job
//     is retried after at least 10 s instead, despite WithMaxAttempts or [Discard]. Many such jobs can block the
//     healthy jobs until space is freed.
//
// Even when retries are kept in memory, a worker needs an additional key in two cases. One is a chunk in which some
// jobs succeed and many fail. The other is a job with a [TTL] that has started: the key records the start, after which
// the job never expires. If such a key has no room, the worker logs that. Healthy jobs then wait behind the failing
// jobs, and can expire by their own TTL meanwhile.
//
// A worker that shuts down stores those additional keys even without room, one for each of its slots. If workers store
// a thousand or more such keys while the handlers keep failing, too little of the reserve may remain to drain the
// queue. In that case, raise the quota.
//
// # On etcd
//
// A queue also works on etcd, with these differences:
//   - etcd keeps all history unless --auto-compaction-retention is set. A queue's history takes about: jobs per second
//     × changes per job × seconds of retention × (job size + 300 bytes). A job with its own key makes two to three
//     changes, and a packed job about 0.1.
//   - etcd visits every key of a range to count the keys. So counting jobs, and reading each page of [Queue.Items],
//     takes time in proportion to the backlog.
//   - On etcd before 3.6, producers cannot apply the thresholds under "Near a quota". Only [WithMaxLength] protects the
//     store there.
//   - etcd's NOSPACE alarm stays until an operator clears it. Compact often, so that the history of attempts does not
//     raise the alarm.
//   - When etcd is full, workers wait for space. Canceling a running job then does not stop its handler, but the job's
//     Tx does not commit.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package queue
