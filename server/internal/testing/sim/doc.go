// Package sim runs whole clusters on one event queue and in virtual time, to find bugs that need a rare interleaving.
// It is test support: nothing else imports it.
//
// # What is real
//
// Each member runs the server's node.Node, lease.Lessor, watch.Hub and maintenance.Watchdog, with the replica, the state
// machine and the write-ahead log below them, on a disk in memory that forgets what was not synced. The simulator is their
// node.Scheduler (tasks.go): a step is an event. Whatever blocks is a coroutine (coroutine.go): the WAL's appender, each watch
// stream, and each call that waits, such as a forwarded renewal.
//
// Simulated are the checkpoint (a sorted list of rows, replaced atomically) and the checkpointer, the network and the peer
// handshake, the clients, and the RPC layer, which includes the acknowledgement of a removal.
//
// # What it does not reach
//
// `.ci/run fullsim` prints the share of the statements of replica, node, lease and watch that its seeds execute, and fails
// below a floor for each. These kinds stay out. The tests are in those packages, or in package server.
//
//   - Races within a step. A step runs until it blocks, so no lock is contended, and a missing lock or a wrong order of
//     atomic operations has no effect. TestNoGapOnGoingLive, TestJoinWhileDispatching, TestHalfARevisionIsNotSent,
//     TestReplace, TestConcurrentStreams and TestMailboxLosesNothing cover some, also under the race detector. Others,
//     such as the order of the two accesses in Hub.attach, rest on their comments and on review.
//   - Real goroutines: node.Goroutines, WaitLeader, Status, and calls that are cut short when a member stops. The tests
//     of package server run on them.
//   - Sizes that the load does not reach: thousands of leases or unapplied entries, and large transactions.
//     TestExpiryProposesManyBatches, TestMassRenewalIsMovedInBoundedSteps, TestManyLeasesEndTogether, TestTooMuchToApply
//     and TestShortCommands have them.
//   - Malformed input: batches, messages and settings. See FuzzDecodeBatch, TestStepRefuses and
//     TestLeaderRefusesMalformedChanges.
//   - Failures that end a member, other than those of the WAL's sync: of an apply, an install or a release of segments.
//     See TestFailedApplyEndsTheApplier, TestWALIsResetOnlyAfterTheInstall and TestFailedReleaseEndsTheAppender.
//   - What only the parts outside the simulator call: users and tokens, the lock service, the least TTL, the quarantine,
//     the accounting of memory, metrics and logs. Packages server, rpc, auth and maintenance test them.
//
// A statement that is executed is not thereby checked: no oracle sees a fault that only costs time or memory.
//
//	go test ./server/internal/testing/sim -run 'TestSeeds|TestMistakes' -seeds=500 -coverpkg=./server/internal/... -coverprofile=sim.out
//	go tool cover -html=sim.out
//
// # One seed, one run
//
// A seed decides everything: the options of the run (how many members, which faults and how often) and every draw in
// it. [Run] of the same seed and [Options] gives the same events in the same order, which Report.Trace proves. Raft
// draws its election timeouts from crypto/rand; the caller makes that deterministic with testing/cryptotest.
//
//	go test ./server/internal/testing/sim                      a sample of seeds and mutants; -tags=integration has all mutants
//	go test ./server/internal/testing/sim -run TestSeeds -seeds=2000 -first=1 -v
//	go test ./server/internal/testing/sim -run TestSeeds -seed=360 -v
//
// # Faults
//
// Each seed has its own subset of the faults, at its own rates (swarm testing; see [Draw]). It starts with one to five
// voters, and half of the seeds shrink and grow the cluster step by step. Some seeds are almost idle, because load hides
// what only the next write makes durable. Some keep one leader through stalls beyond the request timeout, because an
// election settles every uncertain proposal. The limits of queues, batches and caches are often small enough to be reached.
//
// A partition loses messages silently, so the old leader steps down at about the time that the others elect a new one. A
// split breaks the connections between two sides of any size, and sends reads to both. The failure detectors notice it at
// once, so the larger side commits while the old leader still has followers or learners. That needs a healthy majority, which
// a mix of faults seldom leaves: every seventh seed has four to six members, many splits and hardly any other outage.
//
// [Faults] come at random times, and seldom hit a window that lasts for one sync. So others are aimed: after any
// [Transition] of a member, any [Strike] may hit that member, all members, the others or some, and further strikes may
// follow. No strike knows of a particular bug. A new transition needs a row of transitionTable and a call of passed.
//
// Watch clients read slowly, request progress, and resume on other members, while the dispatcher is late, reads of the
// checkpoint are slow or fail, and compactions and snapshots remove history. Lease clients reuse ids, and renew just as a
// lease expires.
//
// A run counts each [Rare] state that it reaches. TestSeeds with 2,000 seeds or more fails if one is never reached, or if
// no strike has followed some transition. A snapshot that arrives while a membership change waits for its sync or for the
// applier is not among these states; package replica has scripted tests for it.
//
// # Phases
//
// Under load and faults for Options.Active; then everything heals, and every member must serve a write and a read within
// ten election timeouts; then the load ends, and each [Trial] lets one member fail; then leases run out, and the members
// must agree.
//
// # Oracles
//
// A broken rule ends the run with a [Violation] that names the oracle. The rules are checked as early as they can be:
//
//   - durable: the term, vote, last entry or acknowledged entry that a message claims would survive a power cut of its
//     sender (claims.go), by the syncs that its disk has seen (ledger.go). An applied entry is on the member's disk and on
//     those of a quorum. Unless it only changes keys or leases, its commit index is on the member's disk too. Recovery
//     finds all that was synced. When a removal is acknowledged, the remaining voters could elect a leader from their disks.
//   - leader: a term has one election, and its leader has every entry that was applied anywhere.
//   - log: members apply the same entries in order, each once a start; never an entry below the checkpoint on disk.
//   - state: equal digests at equal applied index, the machine's own invariants, equal revisions after each entry.
//   - ack: what was acknowledged was applied, once; what was reported as not applied never is.
//   - read: a linearizable read sees everything that any member had applied when it began; every read, also of an old
//     revision, answers what the log says for its revision.
//   - watch: each response has exactly the log's events for its watcher since the last response, on whichever member. So
//     events are ordered, unique and complete, a revision is never split, and no progress report passes an undelivered event.
//     A watcher ends as compacted only if it needs a compacted revision. An idle stream has sent all that its member has
//     applied, and every report that is due (watchoracle.go).
//   - lease: an expiry is proposed by the leader of its entry's term, and not before the send time of the last
//     acknowledged renewal plus the time to live, on that leader's clock. The response to a renewal or TimeToLive fits
//     a lease that had the id during the call, and the remaining time is at least what was promised (leaseoracle.go).
//   - ticks: between pauses, a replica has had each tick that is due when its loop takes an input, and a leader's heartbeats
//     are on time. No tick is skipped without a leader, during a read or a WAL write, or once a heartbeat is overdue
//     (tickoracle.go).
//   - published: reads and watches have a revision before any response does. A member's figures, health checks and signals
//     about its leader agree with its state (audit.go).
//   - lock: tokens ascend, a holder's key is the oldest at the revision that made it holder, and guarded writes ascend.
//   - quota: after each entry, restart and install, a member has the log's limits, and the usage that a recount of the keys gives.
//     A write is refused exactly if it would grow a prefix past its limit without the reserve. Even seeds have quotas.
//   - members: raft's configuration and the machine's members are the same at every index.
//   - history: the clients' histories are linearizable, by porcupine.
//   - liveness: what is healed makes progress, and every request completes. A leader proposes the expiry of an overdue
//     lease at once, and all leases end.
//   - renewal: in a trial, the lease of a holder that renews through the healthy majority does not expire.
//   - election: in a trial, the healthy majority has a leader that commits. A leader that stops or whose disk stalls hands
//     over, and a short stall deposes none.
//
// A healed cluster may lack a quorum in one case: a removed voter has ended, the removal was not acknowledged, and no
// majority of the others has ever applied it (quorum.go). The run counts that as [Stranded], forces a survivor as an operator
// would, and goes on under the same oracles.
//
// # Operators' mistakes
//
// In a run with [Mistakes] an operator empties founders' directories, puts old copies back, restores snapshots, and forces,
// adds, removes and replaces members, in any order, between crashes, partitions, strikes and failures of the DNS. Package identity is
// real there, with the decision to found or join. The operator keeps to the manual's limits of
// detection: it rolls back only to copies that are older than the peers' records.
//
//	go test ./server/internal/testing/sim -run TestMistakes -seeds=2000 -v
//
// Besides each member's own part of durable, its oracles are:
//
//   - lineage: no member applies an entry, or installs a checkpoint, of another history than its own.
//   - survivor: a member whose directory was not tampered with is never told that it has lost data.
//   - founding: no cluster is founded beside a listed peer that has other data, and no member joins under an id that has run.
//   - single: with WaitForAll, and without a rollback or a forced start, all acknowledged writes are in one history, unless
//     every founder has lost it.
//   - force: no member is forced beside a leader of its history.
//   - removed: a member that was told of its removal acknowledges nothing.
//   - liveness: without a mistake or an unfinished replacement all members serve; otherwise they do once the operator has
//     forced a survivor, if there is no quorum, and has emptied and replaced the others.
//
// # Mutants
//
// [Mutants] lists planted bugs, at the injected boundaries. Each must be caught, and at full size by a tenth of its
// seeds at least; a simulator that does not catch them proves nothing. TestMutants makes the faults that a mutant needs
// frequent, and sets Options.TrustClaims, so that the harm itself must show. The second command tells which ordinary
// seeds find a mutant that way. TestOrdinarySeedsFindMutants requires that of the mutants that need several faults at once.
//
//	LATCHKEY_TEST_FULL=1 go test ./server/internal/testing/sim -run TestMutants -v -hunt
//	go test ./server/internal/testing/sim -run TestSeeds -seeds=500 -mutant=EarlyVoteRequest -trust
package sim
