// Package datadir creates, opens, examines, backs up and restores a member's data directory.
//
//	LOCK                    held exclusively by a member, shared by Backup and Examine
//	FILES-LOST              an empty file: the running member's files were gone; no cluster is founded beside it
//	member/wal/             the WAL
//	member/snap/db          the checkpoint
//	member/snap/received/   snapshots from the leader that wait to be installed
//	member/identity         the cluster's identity
//	member/DATA-LOST        why a member that has lost data must not start again
//	member/REMOVED          the same for a member that has learned of its removal
//	member/FORCED           an empty file: the last start had force-new-cluster
//	member/FORCE-REFUSED    an empty file: force-new-cluster was refused, and every start since has had it
//	member/peer-indexes     how far each peer had applied, to recognize one that was rolled back
//	member.new/             a member directory that is not complete yet
//	restoring.*/            the same during a restore; no cluster is founded beside it
//	snapshot.received       the input of a restore from a stream; likewise
//	member.etcdutl/         a directory of etcdutl that is being converted
//
// Every change is ordered so that after a crash at any point the next [Open] finds the old state or the new one.
// Open syncs what it finds before it acts on it, so a later power cut cannot bring the old state back.
// The package starts no goroutine and uses no network: the caller says who the members of a new cluster are.
package datadir
