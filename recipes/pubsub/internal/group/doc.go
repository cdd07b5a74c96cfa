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
//  5. A message has at most one commit, and a call whose commit was refused does not handle it. The failure of
//     the handler's own guard is no refusal, but a batch is halved until it concerns one message.
//
// # Crashes, timeouts and hangs
//
// Package [recovery] has the rules and their invariants. This package collects the facts, waits, writes and logs. Its
// comments cite the rules by their numbers:
//
//	crashes.go, probation.go   C1 to C6   marked calls and last calls
//	timeouts.go                T1 to T3   the wait for a successor, and its claim
//	hangs.go                   H1 to H7   the hanging calls of each message
//	slots.go                   B1, B2     whether the member is busy
//	handover.go                P1 to P4   pausing and releasing a partition
//	blocked.go, stall.go       R1, R2     reports
package group
