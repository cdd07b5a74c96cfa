// Package holds tests each kind of hold against each way in which a hold ends. It has no other code.
//
// A hold keeps another process from starting: a lock, a leadership, a barrier's party, a gate, a share, a registered id, a job
// or a message. Each cell of the matrix runs in virtual time, with the default TTL and stop time, and has these steps:
//
//  1. The holder's process starts a neighbor, which is something else that it holds.
//  2. The holder takes the hold, and the successor waits for it.
//  3. The end happens, such as an outage, a restart of the cluster or a Close.
//  4. The holder's context ends. The holder needs a given time to stop, and then gives the hold up.
//
// Package careless, below cmd, varies what the user's code does. This package varies the timing, and checks both bounds.
//
// # Invariants
//
// Times count from the end of the holder's context. The table ends says how long a successor waits for a handle and for a
// function, and a kind's traits say where its rules differ.
//
//  1. Safety: the successor starts only when the holder has finished, or when that wait is over. After a loss, a client that
//     reaches the cluster in time waits a TTL for every holder, except for a registered id.
//  2. Stop time after a loss: a lock, leadership, party, gate or share does not pass on within the stop time, even if its holder
//     gives it up at once.
//  3. Liveness: the successor starts within a second after the holder has finished or the wait is over, if the cluster can be
//     reached. A neighbor does not delay it, except that Close keeps an unfinished handle while it waits for the neighbor.
//     A lost session's lease is gone within a second after its last holder has finished, at the latest after a TTL.
//  4. Warnings: the holder's client logs that a successor has started beside the holder, and logs no such warning for a holder
//     that has finished within the stop time.
//  5. A party that joins again after a loss never meets its own earlier key, and the barrier opens when the other party comes.
//  6. Each exported function of a recipe that takes a hold has a row.
//
// # Sizes
//
// The tests need the build tag integration. They run two fixed cells of each row and one in 25 of the others, or with
// LATCHKEY_TEST_FULL all. A failure prints the command that replays its cell:
//
//	LATCHKEY_TEST_FULL=1 go test -tags=integration ./tests/holds -run '^TestEveryHoldAtEveryEnd/lock.Lock.Acquire/reconnect/6s/alone$'
package holds
