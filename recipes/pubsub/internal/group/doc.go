// Package group runs a member of a consumer group, and stores the group's dead letters.
//
//	Run --> member (one session) --assign--> consumer (one partition)
//	                                            read --> window --> queue of a key --> Call --> Config.Handle
//	                                                       '--> cursor, dead letter <---'
//
// A message takes these steps:
//
//  1. The member follows the group's member and owner keys, computes the assignment, and starts a consumer for each
//     partition that it should own.
//  2. The consumer creates the partition's owner key, opens its cursor, and reads the messages after it into the window.
//  3. The message waits in the queue of its key. With batches the partition has one queue.
//  4. The first message of each queue is ready. One goroutine of the consumer takes slots from the Run's attempt.Pool,
//     and gives each to the ready message with the lowest offset. A [Call] runs the handler, and attempt.Policy judges
//     the result. After a failure the queue waits for the backoff, and after the last attempt the message is buried. A
//     failed batch is halved. A message frees its slot before it pauses, and takes the next one itself, as batches do.
//  5. The window moves the cursor past the handled messages, and the consumer stores it: shortly afterwards, with the
//     dead letter, or in the handler's transaction.
//
// The invariants:
//
//  1. Each cursor write compares the owner key's create revision and the previous write, so only the owner makes
//     progress, and a late write has no effect.
//  2. A queue's next message starts only when the previous one is handled or buried. If the consumer stops before that,
//     no later message of the key starts.
//  3. The assignment is a function of the keys that all members watch. Claims and releases that follow it do not change it.
//  4. The window has at most 256 unfinished messages, and the offsets of the handled ones after the first of those: 4,352
//     together. It holds a limited number of bytes. Values that wait for a failing key are dropped to make room, and
//     read again in their turn.
//  5. A message hangs in at most three members, with at most two calls in one. Each member lists its hanging calls in
//     its key, and does so before it releases their partition. The first passes the partition to another, if there is
//     one, which keeps it until it has tried the message. The second passes it only to a member in which nothing hangs.
//     A further attempt makes no call: it fails if the message has a timeout, and otherwise waits.
//  6. A crash counts against a message only if the cursor marked it as running, and the Run that marked it has not
//     joined again. The mark is stored when the message has a slot. A message that the next crash would bury runs while
//     no other marked one does; see [probation]. If it has had a crash, that is its last call: the member must first
//     stay alive without it, and the client's other handlers pause for it.
//  7. A member that stays in the group gives up a partition only when none of its calls runs, except abandoned ones.
//  8. A message has at most one commit, and a call whose commit was refused does not handle it. The failure of
//     the handler's own guard is no refusal, but a batch is halved until it concerns one message.
//  9. A message that has timed out in a member, whose call has returned, is next tried by one in which it has not. The
//     cursor lists the former. The owner releases the partition and claims it for the other member, which keeps it until
//     it has made an attempt. The assignment may then move it again.
//
// Members of earlier releases ignore the fields of member keys and cursors that 5, 6 and 9 need. Those invariants
// then hold only among the others.
package group
