// Package delivery holds the random runs of queues, consumer groups and batches. They need the build tag integration.
//
// In a run, one process sends jobs or messages and three handle them, for 30 s of virtual time. Meanwhile:
//
//   - Transactions lose their response, or arrive after the client has given them up. Watches fall behind.
//   - Processes are killed, stopped or cut off. The member crashes, history is compacted, and the quota fills.
//   - Handlers fail, snooze, discard, time out, ignore their context, and read keys that others change.
//   - An operator reshards, pauses, cancels, reschedules, trims and redrives.
//
// Then the faults end, the backlog drains, and the dead letters are redriven.
//
// # Invariants
//
// An item is a job or a message. It is acknowledged if the call that sent it returned nil.
//
//  1. No loss: each acknowledged item that was not canceled has been handled, and its transaction has committed.
//  2. Exactly once: no item's transaction commits twice, whether the item was acknowledged or not.
//  3. Order: the transactions of one key commit in the order in which the items were sent, except those of dead letters.
//  4. Exclusion: no two handlers of one key have a live context at the same time.
//  5. Liveness: no consumer ends by itself, and the backlog is empty within two minutes of the last fault.
//
// # Batches
//
// Batches meet the same faults, also on three members whose leader changes. Their producers are killed, run side by side,
// or never return. Jobs add jobs, expire, die, and are canceled or redriven. Batches are canceled, and calls of Wait sweep
// beside those of Run. Invariants 2 and 5 hold, and these:
//
//  6. Counts: each job that was added is counted once. It has succeeded only if its transaction has committed.
//  7. Reasons: a job is dead, expired or removed, and a batch canceled or abandoned, only if the run gave cause for that.
//  8. Follow-up: each batch has one, with its data and with the status that Wait returns.
//  9. End: no job commits after its batch has ended, or after Cancel has returned, except a redriven one.
//  10. Cleanup: a batch is kept for its time and for its follow-up. Then neither its keys nor its jobs' results are left.
//
// # Retried batches
//
// In these runs most batches allow a retry, and an ID has up to three batches in turn, through Delete or expiry and Create.
// One or two processes for each ID call Retry throughout the faults, at the same moments. Calls are killed midway, and are
// repeated at once after an error. A watch records each change of the stored batches. Invariants 2 and 5 to 7 hold, and these:
//
//  11. Ends: each end has one follow-up, which commits before the batch is opened again or deleted. OnSuccess is the last.
//  12. Keys: an end stores the numbers of the job keys. It keeps the data and those keys if the batch is retryable.
//  13. Atomicity: a batch is open or ended at each revision, and is deleted with all its keys, dead letters and results.
//  14. Hold: a batch is opened again with a hold, and does not end in it. An early release follows the redrive of all letters.
//  15. Refusal: a Retry whose error is not ErrUncertain has stored no hold, and has redriven nothing.
//  16. Repair: once the handlers are repaired, one Retry leads to OnSuccess, or is refused for a cause that the run gave.
//
// # Keyed jobs
//
// In these runs three processes replace and remove the jobs of the same few unique keys, on one member or on three. Some calls
// give up while their request is on its way. A change is such a call. Invariants 2 and 5 hold, and these:
//
//  17. One job: the queue has at most one job of a key that is held until its job is done.
//  18. Last wins: unless a key's last change may be a removal, its last commit is that of a replace that may be the last.
//  19. Final: no job starts if its call was refused, or commits after a later change has ended it and was acknowledged.
//  20. Starts: a removed job starts afterwards only if a worker had claimed it.
//  21. Groups: within a shard, no two jobs of a group have a live context, and no job starts after its replacement has started.
//  22. Cleanup: no unique key, fence or cancel signal is left.
//
// The removal of a free key on a full store writes no fence. So it need not stop the late copy of an uncertain replace.
//
// # Finished jobs
//
// In these runs the queue keeps a record, on one member or on three. Invariants 1 to 5 hold, and these:
//
//  23. Once: no job is recorded twice.
//  24. Truth: a job with a transaction is done exactly if that has committed. A job is canceled if Cancel has returned nil.
//  25. Complete: unless the quota fills, each job that has succeeded is recorded.
//
// # Seeds
//
// A seed fixes the settings, the items and the incidents. The faults of requests and the outcomes of handlers come from the
// seed too, but the Go scheduler and the client's random pauses decide which call gets which. So a replay may need several
// runs. A failure prints the command:
//
//	LATCHKEY_TEST_SEED=17 go test -tags=integration ./tests/delivery -run '^TestQueue$' -count=20 -failfast
package delivery
