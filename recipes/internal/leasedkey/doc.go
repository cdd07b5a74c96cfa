// Package leasedkey owns the keys of one acquisition of a lock, semaphore or election, from before their creation until
// they are known to be deleted. The keys are attached to a session's lease, and have that lease in their names. A key that
// is lost is never restored. The recipe's [Rule] decides when the keys are granted: when their owner holds the lock,
// the permits or the leadership.
//
//	Take or Try ─► Run(Create, then wait) ─► granted ─► Release ─┐
//	                        │                   └─────► lost ────┤
//	                        └─► failed or given up ──────────────┴─► removal
//
// [Take] returns a [Claim] on the keys of a [Spec]. All goroutines of a session use the same key for a lock, so each key has
// a slot: a queue in this process. The first claim in it has the turn, which is the right to use the key. [Claim.Run]
// creates the keys and waits. Afterwards the recipe's handle uses [Claim.Token], [Claim.Context], [Claim.Guard] and
// [Claim.Rewrite].
//
// # Waiting
//
// The keys below a name form a queue, ordered by create revision, in which a contender watches only the key that blocks it:
//
//	create the keys, and read ─► Rule.Blocker ─► nil: the claim is granted
//	                                 ▲     │
//	      confirm the keys, and read ┘     └─► a key: watch it until it changes
//
// A [View] is the result of such a read. To confirm the keys is to check that they still have the claim's token.
//
// [Join] runs the whole loop inside Claim.Run; [Await] and [Watch] are its parts. They keep no state and delete nothing.
// [Older] finds the predecessor in a plain first-come, first-served queue, and [Judge] tells contenders from other keys.
//
// # Release
//
//  1. [Claim.Release] ends the claim's context, so the holder is told before another can be granted.
//  2. It starts the removal, a task of package lifecycle. That deletes the keys on condition that they still have the
//     claim's token, together with the operations of Spec.OnRelease. The next waiter's watch sees the deletion.
//  3. The removal repeats that transaction until it gets a response or the session ends. Then it frees the slots.
//  4. Release waits for the removal as a request. If it gives up, the removal continues, and the client's next Take or Try
//     on the name waits for it.
//
// A claim that fails, is given up or is lost has the same removal. After [Claim.Abort] and [Claim.Evict], a holder's keys
// stay for its stop time first. If the session ends first, the removal passes the keys to [lifecycle.Remains], which deletes a
// waiter's at once, and a holder's after it has released them.
//
// # Invariants
//
//  1. The keys of a claim are created in one transaction. Their create revision is the claim's token.
//  2. A claim has its turn from Take until its keys are gone, so no other claim of this process touches them.
//  3. A create outlives its caller, and is repeated until its outcome is known. Keys that already exist count as its own
//     only if they have the session's lease. For 30 s after a create without a response, a goroutine (the sweep) deletes a
//     key that appears late.
//  4. The claim's context ends when the session ends, when a key is deleted or detached from the lease, and on release.
//  5. The removal of a claim that no caller waits for is recorded in lifecycle before the caller can learn of its end. That
//     of an evicted holder is recorded when it has stopped.
//  6. A claim is never lost for lack of watches. It polls its keys, and further claims of the session get client.ErrLimit.
//  7. This process deletes the keys of a granted claim, or revokes their lease, only after Release or the session's stop
//     time, unless another client has taken all that they stand for.
//  8. Writes of a claim's keys may use the reserve of a full store. The claim's context and [Claim.Txn], which reach the
//     holder's code, do not carry it.
//  9. A new key is never older than an existing one, so a claim that has no older key keeps that position.
//  10. Each view is read at one revision, in the transaction that creates or confirms the claim's keys. A claim whose keys
//     are gone is therefore never granted.
//  11. The watch of a wait starts at the revision after its view, or earlier, so no event is missed.
//  12. An event grants a claim without another read only if the server has sent the claim's token with it, as that of the
//     oldest key left, and the session is active. A predecessor that gave up only makes the claim read again.
//
// # Goroutines
//
// A claim owns the goroutines of [Claim.Go], among them one that watches each key, and its removal waits for them. The
// client owns those that outlive a caller: Run's, the removal, the wait for an evicted holder, and the sweep for a late key.
package leasedkey
