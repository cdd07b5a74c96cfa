// Package worker runs the jobs of a queue. It does the I/O for a [scheduler.Scheduler], which makes the decisions.
//
// # Terms
//
//   - A [Worker] is one call of Run, Jobs or Receive. The fleet is all workers of a queue.
//   - A member is a Worker during one session. After a lost session, the Worker joins the fleet again as a new member.
//   - The loop is the goroutine of [Worker.Run]. A task is a background goroutine of a member, such as a watch.
//   - An item is the key of one job, or of a chunk of several jobs, which are then called packed. A queue's items are
//     divided into shards.
//   - A claim is a member's right to run an item's jobs. A journal is the key that lists a member's claims in one shard.
//   - A slot is the permission to run one job. A Worker has as many slots as its concurrency.
//   - A job's end is what is stored after its run: a completion, a retry, a dead letter, or its return to the queue.
//   - The record has a queue's finished jobs, if the queue keeps them. A page is one of its keys, with one job or with
//     several of a chunk.
//   - A failure uses up one of a job's attempts. A repeat does not, and follows a conflict, for example.
//   - A handler hangs, and its call is abandoned, if it has not returned some time after its context ended.
//   - A worker that adopts the jobs of a vanished member counts a crash for each. An acquittal is a key that cancels such
//     a crash, because the process has survived.
//   - The reserve is space above the store's quota, which workers may use to finish jobs.
//
// # Parts
//
//	store ──► fleetFeed, shardFeeds ──► eventLoop ◄──► sender ◄──► completer ◄──► store
//	                                        ▲
//	                                        ▼
//	                                      runner ◄──► executor ──► mode ──► invoker ──► handler
//	                                                                           └──────► committer ──► store
//
// assemble.go builds the parts of a member, and gives each part what it needs. To read the package, start with member.go,
// loop.go, runner.go and executor.go.
//
//	member.go                            joining, and the numbered steps of a member's end
//	phase.go, lifetime.go                a member's phases, and its contexts
//	loop.go, mailbox.go                  the loop, and how other goroutines reach it
//	presence.go, acquit.go               the keys that show a member to the fleet
//	fleet.go, feeds.go, watch.go         the watches of the fleet's keys and of the shards
//	sender.go, completer.go              the scheduler's reads and writes
//	runner.go, finish.go, slots.go       the running jobs, on the loop
//	job.go                               the state of a running job
//	executor.go, judge.go, hung.go       a job's goroutine: its attempts, and the choice of its end
//	invoker.go, attempt.go               one call of a handler
//	commit.go, resolve.go                the handler's transaction
//	outcome.go, finished.go, leases.go   what outlasts a job: its result, and its page in the queue's record
//	mode.go, pull.go, ack.go, inuse.go   how Jobs and Receive differ from Run
//	spacepolicy.go, room.go              what is left unstored when the store is nearly full
//	memory.go, delayed.go                what the client keeps from member to member
//	upkeep.go, starts.go, progress.go    periodic work
//	recorder.go, blocked.go              the log, the hooks and the stored counters
//
// # The path of a job
//
//  1. shardFeeds passes the job's key to the scheduler, which asks to claim the job.
//  2. The sender's completer writes the claim. It has one transaction in flight; the writes that arrive meanwhile form
//     the next transaction.
//  3. The runner gives the job a slot. The executor starts the job's goroutine, which calls the handler.
//  4. If the handler has used a transaction, the committer commits it together with the job's completion. While the store
//     is full, only the commit is repeated. After a conflict, Run calls the handler again. With Jobs and Receive,
//     Ack returns the error, and the job is delivered again.
//  5. Otherwise the judge chooses the job's end, and spacePolicy reduces that end to what has room. The runner passes
//     the end to the scheduler, and the completer writes it.
//
// # The end of a member
//
// When Run's context ends, the member drains: it starts no more jobs, gives back its other claims, and stores the ends of
// the running jobs. After the drain timeout it interrupts the handlers. A handler that then returns an error counts no
// failure, unless it has timed out. Jobs and Receive can end a drain early; see Config.EndDrain.
// Client.Close causes a drain whose handlers are interrupted at once.
//
// A lost session, a deleted queue or a permanent error aborts the member: it interrupts the handlers and stores no more
// ends, not even those of successes. The workers that adopt its jobs count a crash for each job that may have been running.
// If the process survives and joins again, it takes those crashes back. Another worker that starts a job before then sees
// the crash in the job's counts.
//
// # Invariants
//
//  1. Only the loop uses the scheduler. Other goroutines send functions to the loop, through the mailbox.
//  2. The loop outlives the goroutines of its jobs. Those wait for an abandoned handler only as [attempt.Slot.Call] does.
//  3. A request is sent until it has a response or the member ends. If an earlier copy may have been executed, the
//     request is marked as resent.
//  4. A job has at most one slot of a Worker, over all sessions. While a call of its handler hangs, the member leaves
//     the job to the other workers. If there are none, or the job has hung in one of them too, the member keeps the claim
//     and makes the next attempts in that slot, unless the member is draining. Those attempts fail without a call while
//     two calls hang in the slot, or with Jobs and Receive one.
//  5. Every failed attempt is passed to the scheduler, and every call of a handler is admitted by the rate limits.
//  6. Nothing that an abandoned call does to its [Attempt] is read.
//  7. A member ends when the queue is deleted or the cluster is replaced. The Worker's state outlives a member.
//     The unstored retries and the known delayed jobs do too, but never pass to a queue that was created again.
//  8. No end waits for space for a page or for progress, or fails because of them. If the store refuses such a put or its
//     lease, the end is written without the put, and the worker logs that.
package worker
