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
// A job can have a delay, a priority, a unique key and an ordered group. It moves through these states:
//
//	delayed ──► ready ──► running ──► done (deleted)
//	   ▲          ▲          │
//	   │          ├──────────┤ the worker stops or dies
//	   └──────────┼──────────┤ the attempt fails
//	              │          ▼ too many failures or crashes
//	              └──────── dead
//	               Redrive
//
// This package is part of the core. Its extras, which get no new features, are [Queue.Receive], [WithWeights] and
// [WithFleetRate]. See "Core and extras" in docs/recipes/README.md.
//
// # Guarantees
//
//   - When Enqueue returns, the job is stored on a majority of members. It stays until it is done, canceled, purged,
//     expired by its [TTL], or dead. Dead letters ([Queue.Dead]) stay until they are redriven, purged or trimmed.
//   - What a caller passes may be reused when the call returns.
//   - A job is done only after its handler has returned nil. It runs again if its worker dies or loses its session
//     before the completion is stored.
//   - Writes staged in [RawJob.Tx] commit in the same transaction as the job's completion, exactly once.
//   - A claim is stored before the handler runs, so crashes are counted, separately from failures. Too many of either
//     make the job a dead letter; see [WithMaxAttempts] and [WithMaxCrashes].
//   - Within a shard, jobs of one priority are claimed in commit order.
//   - The jobs of a [Group] run one at a time in commit order, regardless of priorities, delays, retries and crashes.
//   - Group order, [Unique] keys and [WithMaxLength] hold for every way to enqueue, Cron and Redrive included.
//   - A ready job starts within 2 s if a worker that may run it has a free slot, except in a burst in one shard that
//     needs more than about 50 workers. A worker keeps shards and claims only while it can start their jobs soon.
//
// Not guaranteed:
//   - Order between shards or between packed and single jobs, or strict priority while a shard changes owner.
//   - That a delayed job starts exactly on time.
//   - That a job never runs twice at once. A worker that is cut off can continue until it notices, and only its Tx is
//     fenced.
//
// # Failure handling
//
//   - A response is lost: the request is resent and applied once. Enqueue returns [client.ErrUncertain] only if its
//     context or session ends first, or the queue or cluster is re-created meanwhile.
//   - A job of a [Producer] fails: it is logged, its [Pending] has the error, and the next Flush or Close reports it.
//   - A worker stops: it returns its waiting jobs at once, and running jobs get [WithDrainTimeout] to finish.
//   - A worker dies: others adopt its jobs when its lease expires, after one TTL (10 s by default). Each change of the
//     cluster's leader can add a full TTL. A job's first crash counts even if it had not started, and never makes it a
//     dead letter. Later crashes count only while it runs, and such suspects start up to 10 s apart. One whose
//     next crash would bury it runs beside no other suspect.
//   - A worker loses its session: its jobs' contexts end with [ErrClaimLost]. It waits a second for the handlers and
//     joins again, and then the jobs count no crash; they do if Run ends with the session, as under [WithSession].
//     Their commits succeed only until another worker adopts the claims.
//   - A handler panics or exceeds [WithTimeout], or the store refuses its Tx: the attempt fails. After a conflict or on a
//     full store it does not: the repeat backs off, is logged, and is shown in [Stats].
//   - A handler is still running after its stop time, at least 1 s: it is abandoned, logged, and counted in [Stats]. It keeps
//     its slot, and its Tx is discarded. The job's next attempts, in another worker first, may run alongside it;
//     see [Handler]. A worker that has no other slot leaves its shards to others until a handler returns.
//   - A job expires or becomes a dead letter: the worker logs it and reports it to the client's hooks.
//   - The cluster is unreachable, or history is compacted: Run, Jobs, Receive, Cron, Wait and producers wait and
//     continue. Enqueue and the other calls fail at their deadline, by default the client's RequestTimeout.
//   - The store is 90 % full: enqueueing gets [client.ErrNoSpace], unless the queue holds less than a quarter of what
//     is free below 95 %. A job's Tx may fill the store to 94 % in any case. On etcd before
//     3.6, or without permission to call Status, only [WithMaxLength] protects the store.
//   - The store is full: Stats, Cancel, Purge and Delete work. On Latchkey with cluster version 2 or later, workers
//     drain the queue. Otherwise, and on etcd, they wait, and a running job that is canceled finishes without its Tx.
//   - The quota of a prefix is 90 % full: enqueueing gets a [*client.QuotaError]. Workers drain a full prefix, but a job
//     whose Tx or result stores more there than the job frees waits for space once half of the reserve is used.
//   - Jobs fail near the quota of the store or a prefix: beyond 90 % a retry stores no error. Beyond 92 % only the client
//     may know its attempts and delay, so another process can run the job early. A dead letter can then lack its error.
//     If it has no room, which takes a packed job or a kept result, the job is retried instead.
//   - The cluster is re-created: the queue is created again unless it was opened with [MustExist]. Wait returns
//     [ErrNotFound] for lost jobs.
//   - The queue is deleted: workers and calls such as Pause end with [ErrNoQueue], and the next enqueue creates it
//     again. A call uses the settings of the queue that exists when it starts, and never changes a later one.
//   - A clock is wrong: delays, cron ticks and expiry, also that of dead letters, are early or late. So is the end of a
//     [Window] during which the cluster's leader has changed.
//
// # Limits and keys
//
// A job or a batch has at most about 1 MiB, a batch 90 jobs and unique keys, and a result 1 MiB. A queue has at most
// 1,024 shards and 8 priorities. [Open] gives the rules for names, and refuses a cluster that stores Kubernetes objects
// unless [AllowKubernetes] is given. A duration above 100 years, such as math.MaxInt64, means forever.
//
// All keys are under "q/<name>/"; docs/internals/keys.md describes them.
package queue
