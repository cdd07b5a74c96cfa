// Package worker runs the jobs of a queue. It does the I/O for a [scheduler.Scheduler], which makes the decisions.
//
//	watches ---events---> loop <--responses-- completer <--> store
//	                      | ^ '---requests------^             ^
//	                start | | end                             |
//	                      v |                                 |
//	                      job --attempt.Slot--> handler --Tx--'
//
// A [Worker] is one call of Run, Jobs or Receive, and has the slots. It joins the fleet as one member per session. A job
// takes these steps:
//
//  1. A watch (feeds.go) passes its item to the member's loop (loop.go), and the scheduler asks to claim it.
//  2. The completer (completer.go) writes the claim. It writes everything that the scheduler asks for, one transaction
//     at a time; what arrives meanwhile is the next one.
//  3. The loop starts the job in a slot, on a goroutine of its own (executor.go), which calls the handler.
//  4. If the handler has used a transaction, the job commits it together with its own completion (commit.go), and calls
//     the handler again after a conflict. While the store is full, it repeats the commit alone. If a packed job's commit
//     was resent and then refused, the job first waits for a write of the journal, which fences the earlier requests.
//  5. Otherwise the verdict on the result decides the job's end (judge.go). The loop passes that to the scheduler, and the
//     completer writes it. A failure stores only what has room (fullstore.go); the client remembers the rest (memory.go).
//
// The invariants:
//
//  1. Only the loop uses the scheduler and the member's fields. Other goroutines send it functions.
//  2. The loop outlives the goroutines of its jobs. Those wait for an abandoned handler only as [attempt.Slot.Call] does.
//  3. A request is sent until it has a response or the member ends. If an earlier copy may have been executed, it is
//     marked as resent.
//  4. A job has at most one slot of a Worker, over all sessions. While a call of its handler hangs, the member leaves
//     the job to the other workers. If there are none, or it has hung in one of them too, the member keeps the claim and
//     makes the next attempts in that slot, unless it is stopping.
//  5. Every failed attempt is passed to the scheduler, and every call of a handler is admitted by its rates.
//  6. Nothing that an abandoned call does to its [Attempt] is read.
//  7. A member works for one incarnation of the queue, and ends with it. Only slots, acquittals and that
//     incarnation's memory outlive it.
package worker
