// Package node drives one member's replica and state machine: the raft loop, the WAL appender, the applier,
// proposals, reads and leadership.
//
// # The commit pipeline
//
//	Propose -> loop -> Transport.Send         (followers do the same from Step)
//	            |----> appender -> WAL -> loop
//	            '----> applier -> Store -> Hooks.Applied -> response
//
// A write takes these steps:
//
//  1. Propose adds it to the loop's mailbox.
//  2. The next loop iteration packs everything in the mailbox into one raft entry, sends it to the followers and
//     hands it to the appender.
//  3. The appender writes its mailbox as one WAL batch of limited size with one sync (group commit), and reports it
//     to the loop. Raft counts this member's copy, or acknowledges it to the leader, only then.
//  4. Once a quorum has the entry, the loop hands it to the applier, which applies it under the Store's lock.
//  5. The applier calls Hooks.Applied, advances the applied index, and completes the reads and proposals.
//
// Each stage has a task. The loop and the applier also have a mutex, and a caller that finds it free may run the stage
// itself, which saves a goroutine switch: any caller runs the loop, and the loop applies short batches. Nothing waits for
// a batch to fill, except for the two limited delays flushDelay and groupCommitDelay.
//
// The invariants:
//
//  1. A stage's mutex is taken before its mailbox is read, so entries are handed out and applied in log order
//     whichever goroutine does it. Only the appender's task writes them.
//  2. No input is stranded: it is added before the TryLock, and the holder of the mutex checks the mailbox after
//     unlocking.
//  3. The loop never waits for the WAL, a peer or the Store's lock, so heartbeats and elections keep their time.
//  4. A proposal or read completes exactly once, and successfully only after Hooks.Applied has seen its index: a
//     client that has a response finds the change in watches and leases too.
//  5. An entry takes effect only in the term in which it was proposed. A proposal that a later term has dropped is
//     therefore safe to propose again.
//  6. After a failed WAL write or apply, that stage does nothing more, and nothing of its batch is acknowledged.
//  7. An idle member does not wake for every tick, but the replica gets the skipped ticks before any later input. Unless
//     the process is paused, raft thus sees the same sequence of ticks and inputs. No heartbeat, campaign or timeout falls
//     on a skipped tick.
//
// # Catching up
//
// A member that is behind gets entries from the leader's WAL, which keeps twice the live data, between 8 and 256 MiB. A
// new member, or one that is further behind, first gets a snapshot:
//
//  1. The leader sends its checkpoint, which the member syncs every 4 MiB. This fails after a minute without progress.
//  2. The member verifies the file, and discards a corrupt one. This fails after a minute without a connection.
//  3. The member loads the file, without a time limit, and serves serializable reads from its old data meanwhile.
//  4. The leader sends the entries that were written since, up to 32 MiB in each round trip. Under fast writes a
//     distant member stays about two round trips behind.
//
// The leader keeps its WAL for the member throughout, so one snapshot is enough. Another may be needed if the leader
// changes, if the member is silent for a minute, or if more is written meanwhile than the size of the checkpoint plus
// 256 MiB. A failed transfer is repeated at once. After further failures the leader pauses for up to a minute, or until
// the member reconnects.
//
// In step 3, the old and the new data share equal values. Keys and changed values are in memory twice. A member that
// runs out of memory then has the new checkpoint already, and loads only that at its next start.
//
// # Time and I/O
//
// The WAL, the transport and the [Scheduler] come from [Config]. Each stage is a step function that the scheduler calls
// when the stage was woken or its timer has fired, and that waits for nothing but its own I/O. Leadership transfer, the
// wait for a leader and the disk watchdog advance with the loop's ticks. The simulator thus runs this package unchanged.
// Methods that take a context are wrappers that wait for such a step. Reads, transfers, installs and health checks wait
// through the scheduler, so the simulator runs those too.
package node
