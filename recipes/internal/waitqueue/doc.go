// Package waitqueue makes a [leasedkey.Claim] wait for older keys. The keys below a name form a queue, ordered by create
// revision, in which a contender watches only the key that blocks it:
//
//	create the keys, and read ─► Rule.Blocker ─► nil: the claim is granted
//	                                 ▲     │
//	      confirm the keys, and read ┘     └─► a key: watch it until it changes
//
// A view is the result of such a read. To confirm the keys is to check that they still have the claim's token.
//
// A recipe supplies the [Rule]. [Join] runs the whole loop inside Claim.Run; [Await] and [Watch] are its parts. [Older]
// finds the predecessor in a plain first-come, first-served queue, and [Judge] tells contenders from other keys.
//
// # Invariants
//
//  1. A new key is never older than an existing one, so a claim that has no older key keeps that position.
//  2. Each view is read at one revision, in the transaction that creates or confirms the claim's keys. A claim whose keys
//     are gone is therefore never granted.
//  3. Each watch starts at the revision after its view, so no event is missed.
//  4. An event grants a claim without another read only if the server has sent the claim's token with it, as that of the oldest
//     key left, and the session is active. A predecessor that gave up only makes the claim read again.
//  5. The package has no goroutine and no state, and deletes nothing.
package waitqueue
