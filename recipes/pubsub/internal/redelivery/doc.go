// Package redelivery decides what a member of a consumer group does when handlers crash the process, time out or hang.
// It has no clock, goroutine or client. Package group passes in the facts and the time, and carries out the decisions.
//
//	              .-------------------------- the attempt has failed ------------------------.
//	              v                                                                          |
//	message --> backoff --> crashes (C3, C4) --> timeouts (T) --> hangs (H) --> call (C1, C2, C5, C6)
//	                           |                    |               |
//	                           v                    v               v
//	                      dead letter            handover of the partition (P) <-- assignment, busy member (B)
//
// Every attempt takes these steps, in this order. A message that waits in steps 1 to 4 occupies no slot of its own, and
// only the later messages of its key wait with it; with batches, those of its partition do. Waits for other members,
// handovers and the member's key are checked every 250 ms.
//
//  1. After a failure, the message waits for its backoff.
//  2. [CrashPolicy] buries it, or delays its last call.
//  3. [Peers.Successor] sends it to a member in which it has not timed out.
//  4. [AfterHangs] allows the call, passes the message on, fails the attempt or waits.
//  5. [CrashPolicy.Plan] says whether the call is marked, and which calls may run beside it.
//
// A batch of several messages takes only step 5, and counts no failure. Its crash or hang counts for all of them. A
// message that has failed, has a crash, hangs or runs alone is in no such batch.
//
// # Terms
//
//   - A member is one call of Group.Run. It keeps its Run id when it loses its session and joins again. It has a slot
//     for each message that it may handle at once.
//   - A member's key is its entry in the store, which tells the others whether it is busy and which calls hang in it.
//   - A partition has one owner. A message moves to another member only with its partition. The assignment spreads the
//     partitions evenly over the members.
//   - The window holds the messages that a partition's owner has read ahead; package group has its limits.
//   - The cursor is a partition's stored progress, with the failures, [Crashes] and [Timeouts] of its unhandled messages.
//   - To bury a message is to make it a dead letter. MaxAttempts failures (default 20) do that, or MaxCrashes crashes
//     (default 3). They are counted separately.
//   - A call has timed out if it returns an error after its timeout. It hangs if it is still running one stop time of
//     the session, and at least 1 s, after its context has ended: it is then abandoned, and keeps its slot until it
//     returns. After a timeout, both count as one failure. A slow call whose context has not ended is neither.
//   - A member is healthy if no call hangs in it, and exhausted if one hangs in each of its slots.
//   - The slowest call is the longest recent one of the member that has returned; see [Slowest].
//
// # Crashes
//
// C1. An ordinary call stores nothing before it starts, so a death during it counts against no message. When an owner
// has not stopped cleanly, the next one treats the first 256 unhandled messages that exist then as suspects. A message
// is a suspect until that owner first calls it, or releases the partition cleanly.
//
// C2. The call of a suspect, or of a message that has a crash, is marked: the cursor counts one more crash before the
// handler starts, and takes that one back when the call ends, with any result. The crash stays if the member dies
// meanwhile. An owner that sees that member's Run id in the group again removes the crash.
//
// C3. A message that has MaxCrashes crashes waits 2 s for those members to join again, and is then buried without a call.
// A message that always kills its process thus kills MaxCrashes + 1 members.
//
// C4. A message that has MaxCrashes - 1 crashes, and at least one, gets its last call. If it is a suspect, the member
// must first stay alive without it: from claiming the partition, for the message's age at that time, and at most for
// 1 min. Other messages run meanwhile, and a death does not count against this one.
//
// C5. The marked calls of a member are admitted in order, at most 256 at once. They delay no ordinary call.
//
//   - Each is on probation until it ends or has run for 10 s / n, where n is the number of marked calls that run when it
//     starts, itself included. Suspects without a crash are on probation together.
//   - A message that has a crash starts alone: it waits until no call is on probation, and no marked call starts during
//     its own probation.
//   - A message that one more crash would bury runs alone: it waits until no marked call runs, and none starts beside it.
//     With a MaxCrashes of 1 that is every suspect, and there is no last call.
//   - A call keeps others waiting for at most 1 min, or its timeout if that is longer.
//
// C6. A last call also pauses the ordinary calls of all groups and queues of its client. No further handler starts, and
// it waits up to 30 s for the running ones. Then it starts. The pause ends with the call, or 1 min after its start, or
// after half its timeout, whichever is first. A later death during the call still counts. The last calls of a client
// take turns, of at most 1 h or their timeout if that is longer. If the call fails, this owner's retries are ordinary.
//
// # Timeouts
//
// T1. The cursor lists up to 8 members in which a message has timed out. A call that hangs adds none.
//
// T2. A listed owner leaves the next attempt to a successor: a member that is not listed, is not busy, and in which the
// message does not hang. Among n of them, sorted by id, partition p takes index p mod n. The owner hands the partition
// over, and claims it for the successor. Once that has made its attempt (P1), the assignment may move the partition again.
// An owner that is not listed makes the next attempt itself.
//
// T3. The owner makes the attempt itself at once if there is no successor or the list is full. It also does if the
// handover takes 4 times the longest of 10 s, the message's timeout and the stall timeout (B1).
//
// # Hangs
//
// Each member lists its hanging calls in its key, and does so before it releases their partition. For each attempt,
// the first of these rules that matches applies:
//
//	    the message hangs in        and                                             action
//	H1  this member                 the member handles batches                      call, when its loop is free
//	H2  this member only            another member can take a partition             pass
//	H3  one member at most          fewer than 2 of its calls hang here             call
//	H4  two other members           this member is healthy                          call
//	H5  two members at most         another member is healthy                       pass
//	H6  any                         it has a timeout, and has failed before         fail without a call
//	                                or has waited here for that timeout
//	H7  any                                                                         wait
//
// A second call in one member uses the slot of the first. A member can take a partition unless it is busy by B1 and a
// call hangs in it. A failure by H6 counts for MaxAttempts, and the usual backoff follows it.
//
// # Busy members
//
// The assignment gives a busy member no partition, so it hands all of them over, unless all members are busy.
//
// B1. A member is busy while it is exhausted. It also becomes busy if a message waits for a slot, and no slot was free
// and no call has started for longer than the stall timeout: the longest of 5 s, the member's handler timeout and 4
// times its slowest call. That lasts until a slot is free or a call starts.
//
// B2. To pass a message, a member is busy until 1 s after the message has last waited by H2 or H5. If no other member
// is healthy, those that pass take turns, the smallest id first.
//
// # Handover of a partition
//
// An owner that is to give up a partition, for any reason, applies the first rule that matches. Hanging calls do not
// count as running.
//
// P1. Unless it is exhausted, it keeps the partition while it owes an attempt to a message that
//
//   - has timed out only in other members, and that it has not tried; or
//   - hangs only in other members, and that H3 or H4 lets it call. It owes none if it is unhealthy and another is healthy.
//
// A new owner may not have read that message yet. For its first 2 s it assumes the first if the partition was claimed for
// it and the cursor lists timeouts, and the second if anything hangs in another member.
//
// An owner owes no attempt to a message that T2, H2 or H5 sends to another member.
//
// P2. If no call of the partition runs, it releases the partition.
//
// P3. If the partition is paused, no call starts in it. The pause limit is 10 s, or 4 times the slowest call if that is
// longer. When it has passed, the owner logs a warning, starts calls again, and doubles the limit for the next pause.
//
// P4. It pauses the partition if the oldest running call is likely to end soon. Otherwise calls go on starting. Likely
// means one of these:
//
//   - The call has run for at most 1 s or twice the slowest call, and some call of the member has returned before.
//   - A member joins at this moment, the owner is not busy, and the call has run for at most the pause limit.
//   - The call began after the handover was first wanted, and after the last pause ended.
//
// # Reports
//
// These change no decision.
//
// R1. A partition is blocked if its window of read messages is full, none is ready for a slot, and more than half of the
// unfinished ones have a stuck key. A key is stuck if its current message has failed or is snoozed, and was first tried
// at least 1 s ago. It is also stuck if a slot is free and its message has run for 10 s and for 4 times the slowest call,
// or for 1 min if no call has returned yet. The report ends 15 s after its cause, or when no message is unfinished.
//
// R2. [attempt.StalledSince] judges a group by its oldest unhandled message (see [Pending]), and by its burials.
//
// # Invariants
//
//  1. A crash counts against a message only if the cursor marked it as running, and the member that marked it has not
//     joined again (C1, C2). The mark is stored only when the message has a slot.
//  2. A crash that buries a message happens while no other marked call of the member runs, within the limit of C5.
//  3. Every wait for a marked call has a time limit (C5, C6), so handlers that hang or need each other cause no deadlock.
//  4. A message hangs in at most three members, with at most two calls in one (H1 to H7).
//  5. A message that has timed out is next tried by a member in which it has not, within the limits of T3. That member
//     keeps the partition until it has made the attempt, or passes the message (P1).
//  6. A handover interrupts no call: a member that stays in the group releases a partition only when none runs (P2).
//
// Members of earlier releases ignore fields of member keys and cursors that 1, 2, 4 and 5 need, which then hold only
// among the others. Such a member is a successor only if its key says that it adopts claims. With a member of 0.1.0,
// partitions are assigned by hash: T2, H2 and H5 never apply, and the second case of P4 needs only the pause limit.
package redelivery
