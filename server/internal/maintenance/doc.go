// Package maintenance is a member's background work.
//
//   - [Checkpointer] writes what changed to the checkpoint, which lets the WAL be cut, and hashes and copies it.
//   - [Compactor] proposes, on the leader, to drop old history.
//   - [Defragmenter] shrinks the checkpoint when a client asks for it.
//   - [Quota] admits writes, and raises and clears the NOSPACE alarm.
//   - [Checker] compares the members' data, and ends a member whose data differs.
//   - [Quarantine] raises the alarm about a member whose checkpoint is corrupt, and keeps it from leading.
//   - [Watchdog] hands leadership over when the WAL's disk is slow, and ends the member when it stalls.
//
// Compactor and Quota have no goroutine: the Checkpointer calls them after each checkpoint. A decision of the leader
// is proposed without waiting and made again if it was lost.
//
// What each user has taken from the store's reserve is not stored. A member that restarts grants each user's share
// again, or without authentication the whole reserve.
//
// A member that a CORRUPT alarm names serves again after a restart if its rebuilt state has the majority's fingerprint,
// or its checkpoint has the majority's hash. For that comparison, as for --corrupt-check-time, all members hash at the
// same time. Each has 5 s to begin, and may then take as long as it stays connected.
package maintenance
