// Package server runs a member of a Latchkey cluster inside a Go program.
//
//	m, err := server.Start(ctx, server.Config{DataDir: "/var/lib/app"})
//	if err != nil {
//		return err
//	}
//	defer m.Stop(ctx) // an orderly stop, even if ctx has ended
//
//	_, err = m.Client().Put(ctx, "greeting", []byte("hello"))
//
// [Start] returns once the member has loaded its data, and [Server.Ready] tells when the member has joined its cluster.
// The member runs until you call [Server.Stop], or until it fails. Your program keeps running after such a failure, so
// watch [Server.Done] and report [Server.Err].
//
// [Config] has the settings. Its zero value is a cluster of one member. For several members, set Config.InitialCluster.
// As an extra, the members of a new cluster can instead find each other through [DNS] or a [Discovery] service.
//
// [Backup] and [Examine] read the data directory of a stopped member. [Restore] creates a data directory from a snapshot.
//
// In a test, [github.com/latchkey-go/latchkey/server/servertest] starts a member in one line.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/embedding.md.
//
// The command "latchkey server" is a thin layer over this package. [docs/server.md] has the exact rules for both: the
// limits on clients, the stages of a start, changes of members, recovery, tokens, permissions and platforms.
//
// # Guarantees
//
// These add to the guarantees of the store, and rest on the same assumptions: see [docs/guarantees.md].
//
// Members:
//   - Former members: a member that was removed, or has lost data, does not take part in the cluster again.
//   - Different histories: members with different histories never change each other's data.
//   - Founding: a member without data does not found a new cluster if it can reach an existing one.
//   - Early starts: a member may start before it is added or restored. See [ErrStartAgain].
//   - Promotion: a learner that is down or behind is not promoted.
//   - Acknowledged changes: once a membership change is acknowledged, the remaining voters have a quorum, even if they
//     all crash and restart.
//   - Upgrades: a member can open the data of every release, and a cluster of any release can be upgraded under load.
//
// Data and recovery (see [docs/operations.md]). The checkpoint is the file with a member's data, and the WAL is the
// member's write-ahead log:
//   - Forced starts: a start with Membership.ForceNewCluster is refused while the old cluster has a reachable quorum.
//     The members that a forced start has replaced stay stopped. If the setting stays on, a later start removes no
//     member that has joined since.
//   - Revisions after a recovery: no revision repeats after a restore or a forced start, if the machines' clocks are set
//     and RestoreConfig.BumpRevision is not lowered.
//   - Disk errors: if a write or sync of the WAL or the checkpoint fails, the member ends at once and acknowledges
//     nothing more. [Server.Done] and [Server.Err] report the failure.
//   - Corrupt WAL: a member refuses a corrupt WAL, and names the file and the offset.
//   - Corrupt checkpoint: a corrupt checkpoint is never passed on to another member or to a backup.
//   - Damaged pages: a damaged page of the checkpoint causes an error, and does not end the program that embeds the
//     member. "Rare cases" below has the exceptions.
//   - Slow transfers: a slow transfer of a snapshot to a member does not make a second snapshot necessary. The receiving
//     member cannot make the leader's WAL grow without limit.
//   - Stalled snapshots: a client that stops reading a snapshot does not make the checkpoint grow, and does not block
//     other snapshots.
//   - Backups: a member deletes only its own backups, and only after newer ones are verified.
//
// Memory, space and quotas (see [docs/capacity.md]). The reserve is extra space above a quota:
//   - Memory and load: a member stays within the memory that the capacity guide advises. One user's load does not make
//     another user lose a lock, and does not make that user's writes fail.
//   - Prefix quotas: no write takes a prefix past its quota. The exception is a write that may use the reserve, which
//     never takes the prefix past the reserve.
//   - Producers: the producers of queues and topics stop before the store is full.
//   - Small queues and topics: a queue or topic that has filled up leaves room for a small queue or topic.
//   - Full store: sessions, locks, elections and registrations use the reserve, so they work on a full store. They do
//     not give the program's own writes access to the reserve.
//   - Full prefix: when a prefix is full, its queues still drain and its topics are still consumed. The handlers' writes
//     leave part of the reserve for locks.
//   - Failures near a quota: the records of failed attempts leave enough room for a backlog to drain once its handlers
//     succeed again. Jobs that always fail do not block other jobs, within the limits that package queue gives under
//     "Near a quota".
//
// Users:
//   - Permissions after a crash: a restarted member enforces the users and permissions that it enforced before, even
//     without a quorum.
//   - Isolation of users: one user cannot take another user's share of a full store's reserve, and cannot block another
//     user's login by sending wrong passwords.
//   - Cleanup: when a member undoes a failed wait for a lock or leadership, it deletes the waiter's key. It deletes
//     anything else only if the caller has permission to delete it.
//   - Revoked tokens: changing a user's password, or deleting the user, revokes that user's tokens for every call and
//     stream. The tokens of other users stay valid.
//
// Not guaranteed:
//   - A successful renewal does not prove that the lease still exists. A leader that is more than 100 ms behind in
//     applying writes may acknowledge the renewal of a lease that was just revoked, as etcd 3.7 does. If the leader does
//     not know a lease yet, the renewal waits, and delays later renewals on the same stream.
//   - If a lease's id is reused, the response to a renewal may describe the earlier lease with that id. That can happen
//     when the leader is more than 100 ms behind. The leader then reports the earlier lease's TTL or, if that lease has
//     expired, that there is no lease. The new lease still lasts the TTL of its own grant. Give each lease a new id, as
//     Latchkey's clients do, or let the server choose the id.
//   - A cluster may have no quorum after concurrent membership changes, or after a crash during a change. See
//     [Changes of members].
//   - A member's loss of data may go undetected if the member reaches no other member at its start, or has never
//     published its addresses to the cluster.
//   - Zeroed sectors in the WAL's last batch are not detected as corruption. They look like a crash during the write, so
//     the member logs a torn tail and drops the batch.
//
// # Memory
//
// The store lives in your program's heap, and the member uses your program's settings for the garbage collector. Go's
// default lets the heap double between collections. [docs/capacity.md] advises how much memory a member needs.
//
// # Rare cases
//
// If the checkpoint of a running member is damaged, normally only the member ends, and your program goes on. In rare
// cases the member hangs, exhausts the process's memory, or does not return from Stop. If that happens, end the process.
// The member finds the damage at its next start. See [Corrupt data].
//
// # Internal structure
//
// This package has the configuration, Start and Stop, and the wiring of the packages below internal/:
//
//	listener -> rpc -> backend -> node -> wal, peer
//	                               '----> state -> watch, lease, cluster, maintenance -> checkpoint
//
// Package datadir opens the files before any of those packages runs. Package node describes the commit pipeline.
//
// [docs/server.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/server.md
// [docs/guarantees.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/guarantees.md
// [docs/operations.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/operations.md
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [Changes of members]: https://github.com/latchkey-go/latchkey/blob/main/docs/server.md#changes-of-members
// [Corrupt data]: https://github.com/latchkey-go/latchkey/blob/main/docs/server.md#corrupt-data
package server
