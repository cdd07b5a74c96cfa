// Package server runs a member of a Latchkey cluster inside a Go program.
//
//	m, err := server.Start(ctx, server.Config{DataDir: "/var/lib/app"})
//	...
//	defer m.Stop(ctx) // orderly also if ctx has ended
//
// The latchkey binary is a thin layer over it. Package servertest starts a member
// for a test in one line.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/embedding.md.
// Founding a cluster by [DNS] or a [Discovery] service is an extra.
//
// # Guarantees
//
// These add to the guarantees of the store. [docs/guarantees.md] has their assumptions.
//
// Members:
//   - Former members: a removed member, or one that lost data, does not take part again.
//   - Different histories: members with different histories never change each other's data.
//   - Founding: an empty member does not found a new cluster if it can reach an existing one.
//   - Early starts: a member may start before it is added or restored. See [ErrStartAgain].
//   - Promotion: a learner that is down or behind is not promoted.
//   - Acknowledged changes: once a membership change is acknowledged, the remaining voters have a quorum, even if they
//     all crash and restart.
//   - Upgrades: the data of every release opens, and clusters of every release can be upgraded under load.
//
// Data and recovery, which [docs/operations.md] explains:
//   - Forced starts: Membership.ForceNewCluster is refused while the old cluster has a reachable quorum, and replaced
//     members stay stopped. If it is left in the settings, it removes no member that has joined since.
//   - Revisions after a recovery: restores and forced starts repeat no revision, if the clocks are set and
//     RestoreConfig.BumpRevision is not lowered.
//   - Disk errors: a failed write or sync of the WAL or the checkpoint ends the member at once, and nothing is
//     acknowledged after it. [Server.Done] and [Server.Err] report it.
//   - Corrupt WAL: a corrupt WAL is refused, with its file and offset.
//   - Corrupt checkpoint: a corrupt checkpoint reaches no other member and no backup.
//   - Damaged pages: a damaged page of the checkpoint is an error and does not end an embedding program, within the
//     limits that "Corrupt data" below gives.
//   - Slow transfers: a slow transfer does not cause a second snapshot, and its receiver cannot make the WAL grow
//     without limit.
//   - Stalled snapshots: a stalled snapshot neither grows the checkpoint nor blocks another.
//   - Backups: a member deletes only its own backups, and only after newer ones are verified.
//
// Memory, space and quotas, which [docs/capacity.md] explains:
//   - Memory and load: a member stays within the advised memory, and one user's load costs another no lock and no
//     write.
//   - Prefix quotas: no write takes a prefix past its quota or, if it may use the reserve, past that.
//   - Producers: the producers of queues and topics stop before the store is full.
//   - Small queues and topics: a full queue or topic leaves room for a small one.
//   - Full store: sessions, locks, elections and registrations work on a full store, and a program's own writes get no
//     reserve through them.
//   - Full prefix: at a full prefix, queues drain, topics are consumed, and handlers' writes leave reserve for locks.
//   - Failures near a quota: recording failures leaves room for a backlog to drain when its handlers succeed again.
//     Jobs that always fail let the others run, within the limits that package queue gives under "Retries without room".
//
// Users:
//   - Permissions after a crash: a restarted member enforces the users and permissions that it enforced before, also
//     without a quorum.
//   - Isolation of users: one user cannot take another's share of a full store's reserve, or block its login with wrong
//     passwords.
//   - Cleanup: undoing a failed wait for a lock or leadership deletes the waiter's key, and otherwise only what the
//     caller may delete.
//   - Revoked tokens: a password change or a deletion revokes that user's tokens for every call and stream, and no
//     other user's.
//
// Not guaranteed:
//   - That a renewed lease was not just revoked. A leader that is more than 100 ms behind in applying writes may
//     acknowledge such a renewal, as etcd 3.7 does. The renewal of a lease that the leader does not know yet waits, and
//     delays the stream's later renewals.
//   - That a renewal describes the newest lease of a reused id. Such a leader may respond for the earlier lease: with that
//     lease's TTL, or, if that lease has expired, that there is no lease. The new lease still lasts the TTL of its own
//     grant. Give each lease a new id, as Latchkey's clients do, or let the server choose.
//   - A quorum after concurrent membership changes, or after a crash during one. See "Changes of members".
//   - Detection of lost data on a member that reaches no other member at its start, or never published its addresses.
//   - Detection of zeroed sectors in the WAL's last batch. They look like a crash during the write, so the member logs a
//     torn tail and drops the batch.
//
// # Memory
//
// [docs/capacity.md] advises how much memory a member needs. Three things can take a member above that size:
//   - A partly received message on a logged-in client's watch, keep-alive or pipe stream takes up to 2 MiB. gRPC does
//     not report such a message, so the member cannot count it.
//   - A watch gets all events of one revision together.
//   - A follower can have a backlog of writes that came through other members. Only the quota limits that backlog.
//
// Unless GOGC is set, the command "latchkey server" chooses the garbage collector's headroom: up to half the heap for
// small keys, and a tenth for a gigabyte of large values. An embedded member has its program's settings instead, and
// Go's default doubles the heap.
//
// A limit on address space (ulimit -v) also counts the mapping of the checkpoint file. Under such a limit, add 2 GiB
// and eight times the size of that file to the advised memory. With less, snapshots delay checkpoints, and a member
// whose mapping cannot grow exits.
//
// # Admission control
//
// A user may hold four fifths of what the other users leave of each resource below. Without authentication all clients
// count as one user, which may take everything. M is the value of --response-memory-bytes, 1 GiB by default.
//
//	kind in the log   cap                      what counts
//	call memory       1.25 M; M for one call   requests and responses in flight
//	stream memory     M, at least 64 MiB       open streams, watches, and calls that wait
//	event memory      half of stream memory    a stream's messages until they are sent
//	work              4,000,000 key visits     writes until they are applied, and reads of more than 16,384 keys
//	watches           --max-watches            each watch, also of the lock and election services
//	leases            --max-leases             each lease in the cluster, for the user who granted it
//	connections       --max-connections        each connection, for one user
//
// With authentication enabled, callers without a login share M/32 of each kind of memory, and each of their requests
// may have 250 KiB.
//
// What a program sees depends on what does not fit:
//   - A call waits, or fails with "too many requests" and has no effect. Latchkey's client retries it, and returns
//     ErrOverloaded at the call's deadline.
//   - A new stream, watch or lease is refused at once. Renewals go on, so a user at these limits keeps its locks.
//   - A stream pauses when its client does not read. If its memory is needed, the stream ends with Unavailable. While
//     others wait for memory, a client that stops reading or sending for about 3 s loses its stream or its connection.
//   - A call whose response can never fit fails with "response larger than max" (ErrTooLarge). Read in pages.
//   - A write whose response does not fit takes effect, and fails with the code Unknown and "the write was applied".
//   - A transaction that visits too many keys fails with "too many operations in txn request" (ErrTooManyOps). Split it.
//
// The member logs "refused a client at a limit" at most every 10 s for each user and resource. Package
// server/internal/admission has the exact charges and waits.
//
// # Connections
//
// A connection counts for the first user that logs in or calls on it and has room in its share. It counts until it
// closes, even if the user is deleted.
//
// A user whose share is full can log in, but every call on a new connection fails with "too many connections",
// including renewals. The error names the users that hold the most connections. Latchkey's client then moves to another
// member. etcd's clientv3 keeps the refused connection, so some of its calls fail.
//
// Root can keep 16 connections beyond the limits. At a full member, every 1,024 clients that keep reconnecting can
// delay root's connection by 1 s, so raise etcdctl's --dial-timeout and --command-timeout there.
//
// All clients behind a proxy have the proxy's address, so do not set --max-connections-per-host there. A low ulimit -n
// lowers the limit on connections: 1,024 files allow 768 connections.
//
// # Further limits
//
// These add to the limits in [docs/reference.md]:
//   - A decoded request may take an eighth of --response-memory-bytes, and at least 32 MiB: 128 MiB by default. Each compare
//     or nested message takes 192 bytes.
//   - The compares, reads and deletions of one transaction may visit 4,000,000 keys plus twice the store's keys. Sorting
//     counts a key up to 12 times.
//   - A write fails with "request timed out" if it is not committed within 5s plus two election timeouts.
//   - Beyond 100,000 waiting requests or 5,000 unapplied entries, requests fail with "too many requests".
//   - A connection without a call or an open stream is closed after 2 minutes. A connection that has never sent a request
//     is closed after 10s if another connection needs its place.
//   - A client that does not read a large response loses its stream or its connection after 30 to 60s, or over HTTP after 20s.
//
// # One member
//
// This package is the configuration, Start and Stop, and the wiring of the parts below internal/:
//
//	listener -> rpc -> backend -> node -> wal, peer
//	                               '----> state -> watch, lease, cluster, maintenance -> checkpoint
//
// datadir opens the files before any of them runs. Package node describes the commit pipeline.
//
// # Start
//
// A member serves more as its start proceeds:
//
//	listening   /livez and /metrics. gRPC connections get no greeting, so clients of any language use the other members.
//	loaded      also Extensions.HTTPHandlers. The store and all other parts exist, and Start returns.
//	joined      everything. The member has applied its own publication, and so all that the cluster held before.
//
// Until the member has joined, /readyz and /health respond with 503, and the JSON gateway responds with 503 after 2s.
//
// A member that finds no quorum does not join. If it has data, it accepts connections after three election timeouts, but
// only for inspection: status, HashKV, snapshots, and the serializable reads of "latchkey get" and "latchkey ls". Users
// and permissions apply as before the member stopped. Other calls fail at once with Unavailable and have no effect, so
// Latchkey's client and etcd's Go client repeat them at another member. After a crash, inspection may lack the writes of
// the member's last second. Those writes return with a quorum, and [Backup] includes them.
//
// A member that loses its quorum after it has joined keeps serving serializable reads, and watches that require no leader.
//
// A start reads the whole checkpoint, and logs its progress every 2s. A stop may rewrite the history, so it takes longer
// with a larger --history-bytes. A member that is killed while it stops loses nothing.
//
// # The first start
//
// A member without data asks the founders, which are the members in Config.InitialCluster. If their cluster expects the
// member, it joins. If the founders are empty too, or were restored from the same snapshot, they found a cluster together.
// Otherwise the member waits or ends, and logs why. It asks again at each start and while it waits.
//
// Founding needs a majority of the founders, or all of them with Membership.WaitForAllFounders. A member whose
// InitialClusterState is "existing" never founds a cluster.
//
// Each new, restored or forced cluster gets a random identity, which "latchkey doctor" prints. Members with different
// identities exchange no data or votes, even if their settings and etcd's cluster id are the same.
//
// # Changes of members
//
// The cluster refuses a change that could cost the quorum, unless Membership.LooseReconfigCheck is set. That check does
// not see other changes in flight. The following steps can also fail on slow disks or networks:
//   - A learner is promoted only if it has caught up and acknowledges a new entry within 1s.
//   - A member that is asked to remove itself waits only a second for the others. Send the request to another member.
//   - A transfer of the leadership can time out if the new leader's syncs take longer than both the election timeout and
//     the old leader's syncs.
//
// In two cases, a bare majority cannot elect a leader after a crash:
//   - A removal was not acknowledged. The removed member has stopped, but the others crashed or were cut off before they
//     learned of the removal, so they still count that member. Of four voters, all three survivors are then needed. Of two
//     voters, the survivor has no quorum, but has every write.
//   - One voter missed an acknowledged change, and then the others crashed. A bare majority that includes this voter may
//     need one more voter.
//
// # Corrupt data
//
// Two checks raise the CORRUPT alarm:
//   - Members compare fingerprints of their state every 10s. A member that differs from the majority ends with
//     [ErrDiverged], and the others continue. It serves again after a restart if its data then matches theirs. If no
//     majority agrees, the alarm names member 0 and writes stop.
//   - A member verifies its checkpoint, the file with its data, at its start and before each snapshot. If a running
//     member finds corruption there, it gives up the leadership and sends no more snapshots, but keeps voting and serves
//     from memory. It cannot start again, and it ends if a write of the checkpoint meets the corruption.
//
// An alarm that members have raised about one member fails /readyz and /health only at that member. It also fails
// "latchkey health --cluster", and etcdctl's health check at every member. The alarm ends with that member's removal, a
// restore or a forced start.
//
// Damage to the checkpoint of a running member normally ends only the member, and a program that embeds it goes on. In
// rare cases the member hangs, exhausts the process's memory, or does not return from Stop. End the process then; the
// next start finds the damage. Package internal/checkpoint describes those cases.
//
// # Revisions after a recovery
//
// After [Restore] or a start with Membership.ForceNewCluster, all history counts as compacted. The first leader raises
// the revision to a clock: the time since the start of 2026, in units of 10 µs. Until 2057 that clock stays below 10¹⁴,
// above which Lua rounds numbers. The leader raises the raft term likewise, so one cluster id never shows a lower term.
//
// No revision repeats if the clocks are correct and the cluster has averaged at most 100,000 revisions a second since the
// last recovery. A member of a recovered cluster warns after a minute at 80 % of that rate, and while its revision is ahead
// of the clock. A recovery from a revision that is ahead adds [DefaultBumpRevision] instead, so a second recovery can
// repeat fencing tokens. Restored.AheadOfClock reports that case. RestoreConfig.BumpRevision changes these rules.
//
// # Snapshots
//
// A member sends four snapshots to clients at a time. It disconnects a client that reads less than 1 MiB in 30s, or less
// than 1 MiB in 2s while another request waits. Under heavy writes, the member needs room in its data directory for a
// temporary copy of a slow client's snapshot. A member that has never joined gives no snapshot.
//
// Permission is checked only at a snapshot's start, as in etcd. The snapshot goes on if its user loses the root role, and
// if it began without a login and authentication is then enabled. Unlike in etcd, it ends when its token is revoked.
//
// # Tokens
//
// A login returns a simple token or a signed one; see [Auth]. These events revoke both kinds:
//   - The user's password changes, or the user is deleted. A new user of the same name does not inherit the tokens.
//   - Authentication is disabled, and enabled again.
//   - The cluster is restored or forced. A signed token names its cluster in the optional claims latchkey_cluster and
//     latchkey_identity. A token that etcd has signed names no cluster, so it may stay valid until it expires.
//
// New calls with a revoked token fail with "invalid auth token", or for a signed token with "revision of auth store is
// old". The token's open streams end, and so do its waits in the lock and election services. A pipe stays open, because
// each request on it has its own token. A stream of gRPC reflection ends at its next request.
//
// An expired token is refused for new calls, but its streams and waits go on. The open stream of an expired simple token
// also accepts new watches. A change of a role or of another user leaves a token valid: its calls, streams and waits then
// have the present permissions.
//
// Each member keeps simple tokens in its own memory. It counts Auth.TokenTTL from when it applied the login, and again from
// each use at that member. A member forgets the token if it restarts after the login is in its checkpoint, or if it gets a
// snapshot in place of the login; the client then logs in again. A member that applies the login late gives the token a
// full TTL, even if the token has expired at the other members. That happens when the member catches up from the log, as in
// etcd, and when it replays its log after a crash within about a second of the login.
//
// Rare cases:
//   - A member that is cut off learns of a revocation only when it is back. Until then it serves the token whatever
//     needs no quorum, such as serializable reads, status and snapshots.
//   - A member enforces authentication once it has applied the change that enables it. Until then it serves whatever needs
//     no quorum without a login. Before a snapshot or a change of members, a member that has a leader waits up to 1s to
//     catch up.
//   - After a restore, members do not have the time of each password change on disk. A member that starts then also
//     refuses the signed tokens from before the last change of any user or role, and their clients log in again.
//   - A failed wait in the lock or election service is undone with the caller's permissions. If those do not suffice, the
//     member removes only the waiter's key. A lease that the member granted for the call then expires within 60s, with any
//     keys that others have attached.
//
// # Claims of a signed token
//
// If another service signs the tokens, they must meet these rules. The tokens that etcd signs meet them.
//
//	claim           rule
//	username, exp   required; in etcd, exp is optional
//	nbf             enforced if present
//	revision        a whole number, from the auth revision at which the user's password was last set to the present one;
//	                etcd wants at least the present one for writes, and exactly the present one for reads
//	sub, jti, iss   strings, if present; etcd ignores these claims and the next two
//	aud             a string or a list of strings, if present
//	iat             a number, if present
//
// Neither Latchkey nor etcd checks the value of iss or aud, so use the key for nothing else.
//
// # Limits on logins
//
// Only a user's first login at a member runs bcrypt. The member then keeps an HMAC of the password in memory.
//   - A new password may have 72 bytes, which is bcrypt's limit. Package client reports a longer one as ErrInvalid.
//   - 64 logins may wait for their password check. Further logins fail with "too many requests".
//   - One address may try 10 different wrong passwords for a user, and then one every 3s. Further logins of that user
//     from that address fail with "too many wrong passwords", even with the right password.
//   - One address may try 80 different wrong passwords for all users together, and then 8 every 3s. Further logins fail in
//     the same way, except those of users that have logged in from that address before.
//   - A member keeps 100,000 simple tokens, and drops the least recently used.
//
// Repeating a wrong password does not count, and loopback addresses are exempt. Clients behind a proxy share its address,
// and so its limits. Both "too many" errors have the status Unavailable, so a resuming watch keeps trying.
//
// A member logs one refused login and one missing permission a minute for each user, and 100 in all. It logs a missing
// permission at the level info, and not for a Range.
//
// # Roles for one recipe
//
// [docs/security.md] has a table of the keys that each recipe needs. Some calls need more or less:
//   - ExactlyOnce of package client needs the prefix latchkey.tx/.
//   - Listing locks, services, queues, sets of batches or topics needs read permission on all that is listed. Merge of
//     package pubsub reads all topics that have the names' common prefix.
//   - Handing over a leadership, and requesting the release of a read-write lock, attach a key to another process's lease.
//     That needs write permission on all keys of the lease. A leader without it logs a warning and resigns, and the next
//     candidate in the queue leads.
//   - With only the table's permissions, an election's observer is denied one of its watches, and instead reads at each
//     change of leader. With hundreds of observers and candidates that can take seconds. Read permission on the range from
//     "<name>.next" to "<name>0" avoids the delay, but also shows other names, such as "<name>.us".
//   - If no queue's name is nested in another's, the prefix "q/<name>/" can replace a queue's nine prefixes.
//   - Replace and CancelUnique of package queue need readwrite on the queue's prefixes i/, m/, p/ and u/. A role that may
//     only read m/ can add jobs, but cannot remove them: its Replace is denied if the key has a holder.
//   - A process that only calls Run or Wait of a set of batches needs less on the jobs' queues: readwrite on "q/<queue>/r/",
//     and read on the other prefixes. Do not grant read on "q/<queue>/r/" too, because a grant replaces an earlier one for
//     the same keys. That process cannot finish an interrupted Cancel, and reports the denial. Call Cancel again.
//   - Only an outbox's Run uses the prefix outbox/. A user who can write to the outbox's SQL table can send to each queue
//     and topic that has a relay.
//
// # What a response means
//
// A write is answered after a quorum has it on disk and this member has applied
// it. If a write fails, the error says whether it is known to
// have had no effect; a request timeout says that it is not known. A change of
// leader alone makes no outcome uncertain: a batch takes effect only in the
// term in which it was proposed, so the member that proposed it knows when it
// was dropped, and proposes it again.
//
// # Platforms
//
// Members are tested only on Linux. They also compile for macOS and Windows, where they sync with F_FULLFSYNC and
// FlushFileBuffers.
//
// On Windows a member cannot replace its open checkpoint, so one that needs a snapshot from the leader stops with an
// error. There the checkpoint file also grows by doubling, in steps of at most 1 GiB, and a snapshot that overlaps a
// write takes a temporary copy.
//
// [docs/guarantees.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/guarantees.md
// [docs/operations.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/operations.md
// [docs/reference.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/reference.md#server
// [docs/security.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/security.md#roles-for-one-name
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
package server
