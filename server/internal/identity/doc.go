// Package identity keeps the histories of different clusters apart.
//
// etcd's cluster id and member ids are hashes of flags, so emptied members that start again form a second cluster with
// the same ids, and raft would merge the two logs. A cluster therefore has an identity: a random [ID] that its first
// leader proposes as an entry (state.Identify), and that each member stores in its directory.
//
//	none --- applies the entry, or has it in its log and meets a member that has applied it ---> confirmed
//	  '----- meets such a member ---> pending --- the entry or a later state arrives ------------'
//
// A [Guard] holds one member's [Record] and filters its raft messages. [Judge] compares two members' views when they
// connect; [MayStart] and [MayForce] decide from the views of several peers. None of them has a clock, a goroutine or a
// network, so the server and the simulator share them.
//
// The invariants:
//
//  1. A history commits at most one ID: a leader proposes one only in its own term, after it has applied all earlier
//     entries, and only while it has none.
//  2. A directory's ID is durable before it is used, and changes only when the member is forced to be a new cluster.
//  3. A member follows, and votes for, only members whose messages carry its own ID. Releases before 0.3.0 send none;
//     they are accepted while the cluster version allows them to be members.
//  4. A message carries the ID only if the sender's log belongs to that history, so a pending member cannot lead.
//  5. A member publishes its client URLs only after its ID is confirmed, or in a cluster that was founded without one.
//     So an empty member that a cluster lists with client URLs has lost its data.
package identity
