// Package queue is a durable work queue. Each job runs at least once, and what it writes to the store commits exactly
// once.
//
//	q, err := queue.Open[Mail](ctx, c, "mail")
//	id, err := q.Enqueue(ctx, Mail{To: "ada@example.org"})
//	err = q.Run(ctx, func(ctx context.Context, j *queue.Job[Mail]) error {
//		return send(ctx, j.Value) // nil completes the job; an error retries it
//	})
//
// [Queue.Enqueue], [Queue.EnqueueBatch] and [Queue.Producer] add jobs, [Queue.EnqueueTx] adds them in the caller's
// transaction, and [Queue.Cron] on a schedule. [Queue.Run] passes jobs to a handler, and [Queue.Jobs] and
// [Queue.Receive] pull them. By default values are stored as JSON, and four times GOMAXPROCS jobs run at once. To shut
// a worker down, end the context of Run and wait for it to return.
//
// A job can have a delay, a priority, a unique key and an ordered group. By its key it can be replaced ([Replace]) and
// removed ([Queue.CancelUnique]). It moves through these states:
//
//	delayed ──► ready ──► running ──► done (deleted)
//	   ▲          ▲          │
//	   │          ├──────────┤ the worker stops or dies
//	   └──────────┼──────────┤ the attempt fails
//	              │          ▼ too many failures or crashes
//	              └──────── dead
//	               Redrive
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/queue.md.
//
// This package is part of the core. Its extras are [Queue.Receive], [WithWeights] and [WithFleetRate].
// See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Queue.Run], lasts until it succeeds, fails permanently, or its context ends, also through an outage.
// When its context ends, Run gives the running jobs [WithDrainTimeout] to finish. A request, such as [Queue.Enqueue],
// gets [client.Config].RequestTimeout if its context has no deadline. One that works through many jobs, such as Purge,
// gets it for each step.
//
// # Guarantees
//
//   - Durability: when Enqueue returns, the job is stored on a majority of members. It stays until it is done,
//     canceled, replaced, purged, expired by its [TTL], or dead. Dead letters ([Queue.Dead]) stay until they are redriven, purged
//     or trimmed.
//   - Arguments: what a caller passes may be reused when the call returns.
//   - At least once: a job is done only after its handler has returned nil. It runs again if its worker dies or loses
//     its session before the completion is stored.
//   - Transactions: writes staged in [RawJob.Tx] commit with the job's completion, exactly once.
//   - Slow transactions: a job staged by [Queue.EnqueueTx] commits however long its caller works.
//   - Shard order: within a shard, jobs of one priority are claimed in commit order.
//   - Group order: the jobs of a [Group] run one at a time in commit order, regardless of priorities, delays, retries
//     and crashes.
//   - Resharding: after [Queue.Reshard], a group keeps its order and waits only for its own jobs.
//   - Ways to enqueue: group order, [Unique] keys, [WithMaxLength] and the check of a TTL hold however a job is
//     enqueued, also by Cron or Redrive.
//   - Combined options: the limits on order, uniqueness, attempts, length, concurrency and rate hold with any set of
//     options.
//   - Replaced jobs: [Replace] cancels a key's job and adds the new one, or does neither. After that or
//     [Queue.CancelUnique], the old job commits nothing and is not retried.
//   - Late requests: a replacement or removal that is delayed in the network undoes no later one. If it had found the key
//     free, that holds for 30 s after the later one, and not if that is a removal on a full store.
//   - Windows: the [Window] of a unique key lasts for the given time, also across changes of the cluster's leader.
//   - Free slots: a ready job starts within 2 s if a worker that may run it has a free slot, except in a burst in one
//     shard that needs more than about 50 workers. A worker keeps shards and claims only while it can start their jobs
//     soon.
//   - Faulty handlers: in Run, Jobs and Receive, no job is lost if a handler edits or keeps its input, commits twice,
//     ignores a refused commit, panics, or is abandoned in one process.
//   - Timeouts: a job that times out is next tried in a worker where it has not, if one takes it within the time that
//     [WithTimeout] states. So workers that always time out cause no dead letters while a healthy one has room.
//   - Hung jobs: a job that hangs takes one slot in each of two workers, and its failures are counted. A slow handler
//     whose context has not ended is not abandoned.
//   - Crashes of workers: a claim is stored before the handler runs, so crashes are counted, separately from failures.
//     A crash does not make a dead letter of a job that had not started; see [WithMaxCrashes].
//   - Lost sessions of workers: a worker that loses its session and joins again causes no dead letters.
//   - Expired jobs: an expired job is counted once. Workers log expired and dead jobs, and report them to the client's
//     hooks.
//   - Packed jobs: canceling a job that a [Producer] has packed does not affect the others in its key.
//   - Repeated opens: a queue can be opened in every request.
//   - Re-created queues: a queue that is deleted and created again inherits no cached state and no keys.
//
// Not guaranteed:
//   - Order between shards or between packed and single jobs, or strict priority while a shard changes owner.
//   - That a delayed job starts exactly on time.
//   - That a canceled or replaced job never starts. Its worker may not have seen the change yet.
//   - That a job never runs twice at once. A worker that is cut off can continue until it notices, and only its Tx is
//     fenced.
//
// # Failure handling
//
//   - A response is lost: the request is resent and applied once. Enqueue returns [client.ErrUncertain] only if its
//     context or session ends first, or the queue or cluster is re-created meanwhile.
//   - A job of a [Producer] fails: it is logged, its [Pending] has the error, and the next Flush or Close reports it.
//   - A worker stops: it returns its waiting jobs at once, and running jobs get [WithDrainTimeout] to finish.
//   - A worker dies: others adopt its jobs when its lease expires; package client says when that is. The jobs count a
//     crash; see [WithMaxCrashes].
//   - A worker loses its session: its jobs' contexts end with [ErrClaimLost]. It gives the handlers their stop time
//     (see [Handler]) and joins again, and then the jobs count no crash; they do if Run ends with the session, as under
//     [WithSession]. Their commits succeed only until another worker adopts the claims.
//   - A handler panics or exceeds [WithTimeout], or the store refuses its Tx: the attempt fails. After a conflict or on a
//     full store it does not: the repeat backs off, is logged, and is shown in [Stats].
//   - A handler is still running after its stop time, at least 1 s: it is abandoned, logged, counted in [Stats], and
//     reported to the hooks. It keeps its slot, and its Tx is discarded. The job's next attempts, in another worker
//     first, may run alongside it; see [Handler]. A worker that has no other slot leaves its shards to others until a
//     handler returns.
//   - The cluster is unreachable, or history is compacted: Run, Jobs, Receive, Cron, Wait and producers wait and
//     continue. Requests time out.
//   - The store is nearly full: enqueueing gets [client.ErrNoSpace], or a [*client.QuotaError] for the quota of a
//     prefix. A job's Tx that has no room waits. "Near a quota" has the thresholds. On etcd before 3.6, or without
//     permission to call Status, only [WithMaxLength] protects the store.
//   - The store is full: Stats, Cancel, CancelUnique, Purge and Delete work. On Latchkey with cluster version 2 or later,
//     workers drain the queue. Otherwise, and on etcd, they wait, and a running job that is canceled finishes without its Tx.
//   - The cluster is re-created: the queue is created again unless it was opened with [MustExist]. Wait returns
//     [ErrNotFound] for lost jobs.
//   - The queue is deleted: workers and calls such as Pause end with [ErrNoQueue], and the next enqueue creates it
//     again. A call uses the settings of the queue that exists when it starts, and never changes a later one.
//   - A clock is wrong: delays, cron ticks and expiry, also that of dead letters, are early or late. So is the end of a
//     [Window] during which the cluster's leader has changed.
//
// # Near a quota
//
// The queue's producers and workers apply these thresholds themselves. Each threshold is a share of the store's quota,
// or of the quota of a prefix that covers the queue.
//
//	90 %   Only a small queue accepts new jobs. A retried job is stored without its error and history.
//	92 %   Dead letters are stored without them too. Retries stay in the worker's memory; see "Retries without room".
//	94 %   A handler that enqueues or publishes in its Tx may have to wait.
//	95 %   No queue accepts new jobs from a producer.
//
// A queue is small if it holds at most a quarter of the space that is free below 95 %. With the default quota, that is
// 27 MB at 90 % and 5 MB at 94 %. Under the quota of a prefix, a small queue also holds at most 256 KiB. A producer that
// lacks permission to read its queue treats the queue as large. Producers notice a new quota of a prefix within 10 s.
//
// A few retries and dead letters are stored at any usage. Every attempt adds history, even if it stores nothing. With
// only a few MiB free, that history can raise the store's NOSPACE alarm for some seconds at a time. etcd's alarm stays
// until an operator clears it, so compact often on etcd. The file recipes/internal/space/rules.go has the exact limit
// for each kind of write.
//
// # Transactions without room
//
// A handler's Tx that has no room waits. The wait is logged, and uses no attempt. There are two causes.
//
// The first cause is that handlers store more than they free. In a full prefix, handlers' transactions may fill half of
// the reserve (see [client.WithReserve]) with their keys, their results and the jobs that they add to their own queue.
// After that, a transaction must free as much as it adds. A handler's writes outside its Tx get no reserve.
//
// The second cause is a backlog in the queue or topic that the Tx sends to. Above 94 %, such a Tx waits, except in
// these cases:
//   - The receiving queue or topic is small, and the quota is the store's.
//   - Completing the job frees at least as much space under the same quota. A job of 1 kB can enqueue a job of 500
//     bytes, but not one of 2 kB. Under the quota of a prefix, this exception does not apply to a job that a [Producer]
//     has packed with others, because the space of such a job is freed later.
//   - The quota is that of a prefix, and the receiver is the job's own queue, is empty, or stays within 256 KiB.
//
// So a pipeline moves at the pace of its next stage. A cycle such as a → b → a stops if its jobs grow and both queues
// have a backlog.
//
// A worker that is told to stop waits for space until [WithDrainTimeout] has passed. The command "latchkey queue work"
// waits one --ttl longer. A job whose completion could not be stored runs again.
//
// # Retries without room
//
// A failure takes space: its error, its counts, and for a packed job or one in a group a key of its own. Small packed jobs
// can thus grow elevenfold, and fill a quota of which they took a tenth; [docs/capacity.md] helps to choose the quota.
//
// Near a quota, workers store less, so that the queue can drain when its handlers succeed again. First they omit the
// errors. Then they log "no room to store retries", and leave a failed or snoozed job in the store as it was.
// The job frees its slot and keeps its place in its group. The client keeps its attempts and delay in memory, at about
// 700 bytes for each key and 24 for each packed job. In that state:
//   - Another process can run the job early, and with a lower Attempt. Each process counts its own attempts, so
//     together they can exceed [WithMaxAttempts]. A handler that must not act early has to check the time itself.
//   - A failed job is still offered to other workers first. While there are some, its first two timeouts count no
//     attempt.
//   - Stats and Get show the job as ready, so rescheduling it to the present has no effect.
//   - Each Receive reads past all such jobs. Use Run or Jobs for a large backlog.
//   - A packed job is retried only when the other jobs of its chunk have stopped running. Those stay with their worker
//     meanwhile.
//   - The dead letter of a packed job, or of one with a kept result, needs another key. Without room for it, the job is
//     retried after at least 10 s, despite WithMaxAttempts or [Discard]. Many such jobs can block the healthy jobs until
//     space is freed.
//
// A worker still needs one more key for a chunk in which some jobs succeed and many fail. It also needs one to record
// that a job with a [TTL] has started, after which it never expires. If these keys have no room, the worker logs that.
// Healthy jobs then wait for the failing ones, and their own TTL can pass. A worker that stops stores the keys anyway,
// one for each slot. A thousand or more in one outage can leave too little of the reserve to drain the queue; then
// raise the quota.
//
// # Long backlogs
//
// Enqueueing, a worker's start and Stats read a bounded number of keys. There are exceptions, because only a chunk's
// key has its number of jobs, and only a job's value has its group: see [Queue.Stats], [WithMaxLength], [Group],
// [Queue.Get] and [Queue.Resolve].
//
// [Replace] and [Queue.CancelUnique] find a job directly if it was never delayed, or if it was enqueued with Replace in
// the last 30 s and has not moved since. Otherwise the server scans the delayed jobs of one shard. For a job that was
// retried, snoozed or rescheduled, the client also lists the keys that are due before it. More shards shorten both.
//
// Every response also has the count of its whole range. Latchkey finds that without visiting the keys, even at an older
// revision while the changes since then are among the 16 MiB of events in memory. etcd visits them, so there a count,
// and each page of [Queue.Items], takes time in proportion to the backlog.
//
// etcd also keeps all history unless --auto-compaction-retention is set. A queue's history takes rate × changes ×
// retention × (size + 300 bytes). A single job makes two to three changes, and a packed job about 0.1.
//
// # Limits and keys
//
// A job or a batch has at most about 1 MiB, a batch 90 jobs and unique keys, and a result 1 MiB. A queue has at most
// 1,024 shards and 8 priorities. [Open] gives the rules for names, and refuses a cluster that stores Kubernetes objects
// unless [AllowKubernetes] is given. A duration above 100 years, such as math.MaxInt64, means forever.
//
// All keys are under "q/<name>/"; [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package queue
