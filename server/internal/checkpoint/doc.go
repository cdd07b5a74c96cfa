// Package checkpoint keeps the durable copy of a member's state in one bbolt file.
//
// # Overview
//
// The log is what makes a write durable; the checkpoint is what lets the log be cut. A background goroutine of the
// server gives [Store.Save] everything that changed since the last time, and Save writes it in one transaction
// together with the applied index. On start [Open] verifies the file, [Store.Load] rebuilds the machine, and the log
// above the index is applied again. Versions that left memory are read back through the methods of state.Archive.
//
// # File format
//
// The file has the buckets of etcd 3.6 and later, so that etcd's own tools read it and a team can move in and out:
//
//	key              revision (8 bytes main, '_', 8 bytes sub, then 't' for a tombstone) -> mvccpb.KeyValue
//	meta             consistent_index, term        8 bytes
//	                 confState                     raftpb.ConfState as JSON
//	                 storageVersion                "3.7.0"
//	                 scheduledCompactRev           a revision: the compact revision
//	                 finishedCompactRev            a revision: the one that has been swept
//	lease            id (8 bytes) -> leasepb.Lease; from format 4 on with field 1002, the user who granted it
//	cluster          clusterVersion                "3.7.0"
//	                 latchkeyQuotas                prefix (base64), limit and excess of each state.Quota as JSON; from format 5 on
//	members          id in hex -> etcd's membership.Member as JSON
//	members_removed  id in hex -> "removed"
//	authUsers        name -> authpb.User; from format 4 on with field 100, the auth revision from which its logins are valid
//	alarm, auth, authRoles
//
// All integers are big-endian. One bucket is ours and etcd ignores it:
//
//	latchkey         identity   format version, cluster id, member id, hash          4 * 8 bytes
//	                 state      index, term, revision, compact, rows, sum, hash      7 * 8 bytes
//	                 timeline   index and sum of each state.Mark, hash               from format 3 on
//
// The format version is the cluster's version (state.ClusterVersion) at the file's index. Format 1 has all other rows that this
// comment describes, runs included; format 2 has the same and says that the log may hold commands of cluster version 2. A new
// kind of row needs a new cluster version, and is written only to files of that format. Only an import copies the quotas
// into a file of format 1, which every release can open: they have no effect, and do not change, below format 5.
//
// A busy member writes many successive rows of `key` as one, a run (run.go). etcd does not read those, so [Store.Unpack]
// takes them apart for each snapshot and when a member is stopped. Saves go on between its transactions, and make no runs meanwhile.
//
// # Integrity
//
// bbolt has checksums on its two meta pages only; most flipped bits elsewhere would change data without anyone
// noticing. So the row `state` carries the number of all rows of etcd's buckets and the sum, modulo 2^64, of a 64-bit
// hash of each (bucket, key, value); the rows of our own bucket end in a hash of themselves. Save keeps it up to date at the cost of hashing what it writes; Open, Install,
// Defragment and Snapshot count again. A changed, missing or additional row is refused, as is a file that another program wrote
// to. While the server runs, state checks each version that it reads back against a checksum of its own.
//
// # Reading a whole file
//
// A start and an installation take three steps. Only the first reads from the disk, if the page cache can hold the file.
//
//  1. A scanner verifies pages and checksums in the order of the file, with a part of it for each core (scan.go).
//  2. bbolt visits the pages to find the free ones. That makes the whole mapping resident, so it precedes the load.
//  3. Load decodes the versions on several goroutines, and builds the machine from them in revision order (decode.go).
//
// Steps 1 and 3 divide the work by the file's outline: its branch pages, and the list of its leaves (outline.go).
//
// # Crash safety
//
// bbolt writes the new pages, syncs, writes one of two meta pages, and syncs again. A crash at any point leaves the
// file at one transaction or the next. As data, applied index, term, ConfState and revision are one transaction, what
// is loaded is always the state at exactly the index that it says (R27), and replaying the log from there is right.
// What a compaction has made unreadable may be removed by later Saves, which changes no state (remove.go).
// See [Create] for a new file, [Store.Install] for the arrival of another member's checkpoint, and [Store.Defragment] for
// the copy that returns free pages to the file system.
//
// # Import
//
// A snapshot is such a file with its SHA-256 behind it, of ours or of etcd 3.6 and 3.7, whose files have no bucket of
// ours. [OpenSource] reads one whole, and [Source.Import] makes the checkpoint of a new member of it: keys, leases, users,
// roles, quotas and operators' alarms are the source's; members, index and term are new. Where etcd ran on a file that came from us, our
// bucket is still there, and stale: the applied index in it is not the one in meta, and the rows do not add up.
//
// # Failure handling
//
// Any error of Save is final and the process has to end (R26): after a failed sync the page cache may show a
// transaction that the disk does not have. A file that is damaged, foreign or in use gives one error that says so and
// wraps [ErrDamaged], [ErrForeign] or [ErrInUse]. Corruption that a read finds in an open file is recorded: see
// [Store.Damage].
//
// bbolt trusts its pages, and a file may be damaged while it is open. Three rules keep that from ending the process:
//
//  1. All pages are checked before bbolt opens a file for writing (pages.go).
//  2. Every transaction runs under guard, which makes errors of panics, and of faults on pages that the disk cannot deliver.
//  3. A failed transaction is rolled back without reading a page, and leaves no lock that Close waits for (transaction.go).
//
// The limit is damage to an open file that bbolt follows without a panic. In a page whose id and kind are intact, a wrong
// length can exhaust the memory, and a wrong child can form a cycle. Preventing that would take a second implementation of
// bbolt's tree, run before each access. Also, if a meta page is cut off or neither is valid, bbolt panics with a lock held,
// and the transactions that run at that moment may never end.
package checkpoint
