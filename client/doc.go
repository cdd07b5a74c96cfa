// Package client is a typed client for Latchkey and for any other server with the etcd v3 API.
//
// A [Client] is safe for concurrent use. Create one with [New] and share it:
//
//	c, err := client.New(client.Config{Endpoints: []string{"10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"}})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//
// The main entry points are:
//   - [Client.Get], [Client.Put] and [Client.Delete] read and write keys.
//   - [Client.Txn] builds a transaction by hand; [Client.Update] builds one from what a function reads and writes.
//   - [Client.Watch] follows changes.
//   - [Client.Session] keeps a lease alive.
//   - [Typed] stores values of one Go type under a prefix.
//   - [Client.Namespace] confines a client to a prefix.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/client.md.
// Some names are only for the recipes, and are listed below.
//
// # Guarantees
//
// These add to the guarantees of the store, and have the same assumptions; see [docs/guarantees.md].
//
//   - Unknown outcomes: a write whose outcome is unknown returns [ErrUncertain].
//   - One cluster: a client uses one cluster. By itself it moves only when a majority of its endpoints, and all that
//     respond, belong to a new one.
//   - Fallback and pinning: a client uses an advertised URL only with proof of the same cluster, and a pinned client
//     uses no other cluster.
//   - Reads of earlier states: a serializable or historical read shows exactly one revision.
//   - Resumed loops: a second loop over the same watch skips no event silently.
//   - Watches of etcd's clients: they too resume an interrupted watch without loss, if their login and permissions are
//     valid by then.
//   - Typed writes: typed reads return what a typed write has acknowledged.
//   - Keys of recipes: typed values and caches neither show nor harm the keys of locks and elections.
//   - Slow members: a lease that is being renewed does not expire because a disk stalls or a member is slow to apply
//     writes.
//   - Lease expiry: a lease's keys are deleted in one revision.
//   - Suspension: on a machine that was suspended past a session's deadline, the session and its holders' contexts end
//     within 250 ms of waking.
//   - Failed grants: a failed [Client.Grant] or [Client.NewSession] leaves no lease. If it may have created one, the
//     client revokes that in the background.
//
// These hold for the functions and handles of all recipes:
//
//   - Notice of a loss: a holder's context ends with the cause when its lock is lost.
//   - Giving up a handle: a handle can be given up with any context, also its own or one that has ended. A directly
//     deferred call, such as Ack, does not report work as finished during a panic.
//   - Shutdown: on a healthy cluster, functions and handlers have a TTL after [Client.Close] before the next holder
//     starts. The program may cancel, close the client, stop an embedded member and return in any order. Such a stop
//     counts as no crash: it starts no lock delay, and costs no job or message an attempt.
//   - Faulty functions: an error of a function that a recipe runs is returned or logged. A function that hangs is
//     logged, and Run never calls one in a tight loop.
//
// # Outcomes
//
// A failed call returns an [*Error]. A write has one of three outcomes:
//
//	no error          it was applied exactly once
//	ErrUncertain      it may have been applied, may be applied later, or may never be
//	any other error   it was not applied and will not be
//
// The client retries a request only if the previous attempt was certainly not applied, or if repeating it is harmless.
// The first matching row classifies a failure:
//
//	the request was never sent                              not applied; retried on another member
//	"no leader", "not leader", "raft proposal dropped",
//	  "rpc not supported for learner", "not capable",
//	  "too many requests"                                   not applied; retried on another member
//	"database space exceeded" from etcd, unless the
//	  client can show that nothing has changed              uncertain
//	another known message (key not found, lease not
//	  found, compacted, no space, ...)                      not applied; returned
//	"request timed out", "leader changed", "server stopped" uncertain
//	the response is too large, or the stream was reset      uncertain
//	InvalidArgument, NotFound, AlreadyExists, OutOfRange,
//	  FailedPrecondition, ResourceExhausted, Unimplemented,
//	  PermissionDenied, Unauthenticated                     not applied; returned
//	Unavailable, Canceled, DeadlineExceeded, Internal,
//	  Aborted, Unknown, DataLoss                            uncertain
//
// Where a write would be uncertain, a read is retried on another member, except after the code Unknown. Requests
// require a leader, so a member without one rejects them at once instead of letting them time out.
//
// Grant, Revoke, Compact, and Update with [ExactlyOnce] resolve an uncertain outcome themselves, and return
// [ErrUncertain] only if they run out of time. For other writes the caller must find out, for example by reading the
// key. A request still in flight can be applied after such a read.
//
// An operation of a recipe has the same three outcomes, with these qualifications:
//   - A run of the caller's function counts as an effect. So a lock's Do reports ErrUncertain if the function has run and
//     the lock was then lost.
//   - A lost session or a restore can undo an effect, even just before the call returns.
//   - A batch's Start and AddAll consist of several operations. After an error, repeat the call to add the remaining jobs.
//   - A rate limiter's call that fails grants no permit, but may have used one up.
//
// # Requests and waits
//
// Each call that reaches the cluster, here and in the recipes, is one of two kinds, and its comment says which:
//
//	a request   gets Config.RequestTimeout if its context has no deadline
//	a wait      lasts until its context ends, also through an outage
//
// Both return at once when their context ends, and clean up in the background. errors.Is then matches the context's
// error and its cause, and after a request's deadline also [ErrUnavailable]. [IsTransient] reports whether starting over
// can succeed. The reads of a [Tx] belong to its Update, or are requests with the context of Begin.
//
// The client's next call on a recipe's name waits for the cleanup of a call that was given up, so a retry is never
// refused by its own first attempt, or queued behind it.
//
// With a context that has ended, Release waits for up to a second, and not at all in a known outage. A delivery whose
// own context has ended can no longer be completed: Ack says so, and its job runs again.
//
// [Client.HashKV], [Client.Defragment] and [Client.Compact] with [Physical] are long requests: their time grows with the
// store. Unless the context has a deadline or Config.RequestTimeout is set, they last as long as the member works on them
// and responds to health checks.
//
// # Sessions and trust
//
// A [Session] is a lease that the client renews. It tells the program whether the keys attached to the lease certainly
// still exist. If a renewal sent at time t0 is acknowledged, the lease cannot expire before t0 + TTL, however late the
// response arrives:
//
//	t0                  t0 + TTL/2          trust deadline   t0 + TTL
//	|------ Active ------|------ Suspect ------|---- Lost ------|---->
//	                                                            earliest expiry on the server
//
//	trust deadline = t0 + TTL - TTL/1000 - stop time
//
// TTL/1000 allows for clock drift, and the stop time is explained under "Stopping". With the default TTL of 10 s, the
// deadline is 7.99 s after t0. At the deadline, or when the server reports that the lease is gone, the session is
// [Lost] for good, and its context ends with a [*SessionError]. From t0 + TTL on, the client revokes the lease as soon
// as it reaches the cluster and the session's functions have stopped, so that the keys do not block other clients.
//
// The session is Suspect after TTL/2 or after three quarters of the time until the deadline, whichever is sooner. With
// a TTL of 10 s and a stop time of 5 s, that is after 3.7 s.
//
// The expiry has no upper bound. A new leader restarts every lease's timer, so each change of leader can add a full TTL
// to the lease of a dead process.
//
// Renewals are sent every TTL/6, or up to 10 % sooner. One that is not acknowledged within TTL/8 (200 ms to 1 s) is sent
// to another member, so the failure of one member does not make a session [Suspect].
//
// The monotonic clock can stop while a machine is suspended. If the wall clock gets ahead of it by more than TTL/20
// or 250 ms, the session becomes Suspect, [Session.Remaining] subtracts the difference, and a renewal is sent at once.
// Only its acknowledgement makes the session [Active] again. If the difference carries it past the deadline, the
// session is Lost within 250 ms of waking. A wall clock that is set forward has the same effect.
//
// A process can always be paused between a check and the write that relies on it. To be safe against that, write in a
// guarded transaction ([Client.Guarded], [Tx.Require]), or have the external resource check a fencing token.
//
// # Failover
//
// The client connects to every endpoint and uses one until it fails. Once it has made enough writes, it looks for the
// leader and sends writes there. After 32 writes within a second to a Latchkey cluster, reads and watches go to the
// leader too.
//
// The client moves to another endpoint when:
//   - the connection breaks, or the member reports that it has no leader;
//   - sent data is not acknowledged for 2 s, on systems with TCP_USER_TIMEOUT;
//   - the member is silent for 1 s with a request in flight (2 s with only streams), and then does not respond to a
//     health check within 1 s;
//   - the leader does not respond to a write, and the other members have elected a new one.
//
// A lost connection is redialed after 20 ms, and then at least four times a second. If no member is reachable, a call
// waits for one until its context ends, and the error gives the reason for each endpoint.
//
// Every 5 s, and after each failure, the client checks that a member serves linearizable requests (MemberList and
// Status). If none has for about a second while calls or streams are failing, the client:
//   - resolves and dials its endpoints again, because an address may be a load balancer with a healthy member behind
//     it. It keeps a connection on which renewals work;
//   - falls back to the client URLs that the voting members advertise, until a configured endpoint works again. It
//     skips URLs without TLS if a configured endpoint has TLS, and loopback URLs unless a configured endpoint is one.
//     It uses a URL only with proof of the same cluster: its identity, or else the lease of a live session.
//     Config.DisableFallback turns this off.
//
// After two seconds the client logs "cluster lost" with the reason, [Client.Trouble] returns that reason, and watches
// call [OnTrouble]. It logs "cluster regained" when the outage ends. [Client.SetEndpoints] replaces the endpoints of a
// running client.
//
// Behind an HTTP proxy, which it recognizes by a Server, Via or Date response header, the client sends each request as
// its own RPC instead of on a shared stream. See [Proxies].
//
// # One cluster
//
// A client uses the endpoints of one cluster only. It checks every connection before its first request, and then every
// 30 s, or every 5 s while it is in use. An endpoint leads to another cluster if the cluster id or Latchkey's random
// identity differs, if the revision or the raft index has gone back or jumped, or if its history does not match that of
// the other endpoints. The client logs "not using an endpoint", names it in errors, and sends it no caller's request.
//
// At its start the client asks all endpoints, and waits up to a second for those that are still connecting, or 250 ms once a
// majority is connected. If the endpoints belong to different clusters, calls fail with [ErrUnavailable] and the two
// endpoints until that is corrected.
//
// A restore, a forced start and a rollback of the data each make a new cluster. The client moves to it only when a
// majority of its endpoints, and all that respond, belong to it, or when [Client.SetEndpoints] has replaced them all.
// Until then, calls that its own cluster cannot serve fail with ErrUnavailable and the reason for each endpoint. A
// member that responds without a leader also keeps the client from moving.
//
// When it moves, sessions and watches end with [ErrClusterChanged] before any result from the new cluster is returned,
// and [Client.Epoch] increases. The recipes reload their state. A program that keeps revisions uses [Txn.InEpoch].
//
// A client with one endpoint follows wherever that leads, unless Config.ClusterID pins it. A pin from Latchkey,
// "<id>/<identity>", accepts only that cluster, and no endpoint that hides the identity. A pin from etcd, "<id>",
// accepts any cluster with that id at the start, and afterwards only a history that continues the known one.
//
// # Clusters without an identity
//
// etcd has no identity, its gRPC proxy hides Latchkey's, and Latchkey has none below cluster version 3. Clusters with
// the same flags also share their id, so give each its own initial cluster token.
//
// There the client compares revisions, raft indexes and member lists between endpoints, and looks for the lease of one
// of its sessions. It needs no permission for that. These checks have limits:
//   - A client without a session does not fall back to advertised URLs.
//   - The client can mistake a cluster with the same id for its own. That takes three conditions: the cluster has
//     passed the known revision and raft index, no other endpoint can be compared with it, and the client has no
//     session or only one endpoint.
//   - With several endpoints, it can report ErrClusterChanged if its lease was revoked while all were disconnected.
//   - A pinned client refuses an etcd member that starts without its data, until the data is back. It can mistake that
//     member for its own if other clients write to it until it passes the known revision and raft index.
//
// # Watches
//
// [Client.Watch] yields each event once and in order, and resumes from its last revision after a lost connection. If
// the next events have been compacted, it ends with a [*CompactedError]. To read and then follow without a gap, call
// Get and watch from the result's Revision + 1. Calling Watch, then Get, and then looping also misses nothing, but may
// yield changes that the read has seen.
//
// A client's watches share one stream. The client requests progress on it every 30 s, so that a watch on an idle key
// does not fall behind compaction and a silent member is detected. A slow loop buffers up to 4 MiB of events; then its
// watch is paused until the loop catches up. Old versions of etcd and its gRPC proxy cannot report progress on request;
// see [Client.ProgressErr].
//
// # Stopping
//
// The next holder of a lock, leadership, job or message starts only when the last one has finished, or has had the
// session's stop time since its context ended. The stop time is a fifth of the TTL, at most 5 s: 2 s by default. A program
// that needs longer sets Config.SessionStopTime or [SessionStopTime], and raises the TTL with it: a session survives an
// outage of about five sixths of its TTL less the stop time.
//
// After the trust deadline, the client keeps trying to renew the lease until the session's holders have finished, at most
// for a TTL. A holder is a function or handler that a recipe is running, or a handle that is not released: a lock, a
// leadership, a barrier's party, a gate, a delivery. If the client reconnects before the lease expires, the next holder thus
// waits for them. The session stays lost. A wait for a holder that runs out is logged.
//
// The rule holds for every end that the process causes or can foresee: the trust deadline, a Close, a drain, a timeout, a
// preemption or a failed health check. It cannot hold when an operator breaks a lock or revokes a lease, or while the
// process is paused. Only a guarded transaction or a fencing token protects against those.
//
// # After a lost session
//
// A loss counts as a crash, so it starts a lock delay. Release a handle when its work has stopped, even if it is lost: one
// that is never released delays its successor until a TTL after the loss. [Client.Close] and [Session.Close] wait for a
// handle only until one stop time after the loss.
//
// While it keeps a lease for one holder, after a loss or in Close, the client deletes the keys of the session's
// finished holders and waiters. After a loss, a lock, a leadership, a party's slot or a gate still passes on no sooner than
// its lease could have expired. A registration's key goes when it is closed, or after the stop time. A queue's worker is
// one holder: its shards wait for its last handler or delivery. The key of a lock that starts its delay stays until the
// revocation, as do a program's own keys.
//
// On the default session, a waiter for a lock, permits or a leadership joins the end of the wait queue if the client
// reconnects within a TTL of its last renewal. Otherwise it gets the recipe's ErrLost. It also gets that if a holder in
// any lost session of the client needs more than a quarter of the stop time, because its caller may be that holder. A
// waiter that joins again has a new session. If it relies on keys of its own on the old lease, pass that session with
// the recipe's WithSession, so that the wait ends with it.
//
// # Quotas and the reserve
//
// The store has a quota, and a prefix can have one ([Client.SetQuota]). A write that does not fit fails with
// [ErrNoSpace] and changes nothing. A full store raises the NOSPACE alarm. A full prefix raises no alarm: only writes
// that would grow the prefix are refused, and a transaction counts as a whole. Prefixes may nest, and a key counts for
// each prefix that covers it.
//
// Above each quota, Latchkey has a reserve of a tenth of the quota, and at least 4 MiB. etcd has no reserve. Sessions,
// locks, elections, registrations, memberships, partitioners, workers and consumer groups write from the reserve. These
// writes do not, unless their context has [WithReserve]: a lock holder's own writes, even if they are fenced; plain
// leases; persistent keys; and barriers. etcd's clients get no reserve, so a full store grants them no new lease.
//
// Without authentication, one program can use up the store's whole reserve. With authentication, all users share one
// half of it, and each user has an equal part of the other half. On a full etcd, or once the reserve is used up, new
// locks, campaigns and registrations fail with ErrNoSpace. A leader or a service instance then cannot record its
// failure either, so the console may miss that failure.
//
// The reserve of a prefix is not divided among users. Its last quarter is only for keys with a lease, so locks,
// elections, registrations and OncePer keep working after workers have stopped. A new semaphore is then refused,
// because the key with its limit has no lease. If a prefix's quota is set below the present usage, the reserve begins
// at that usage, so a queue can still drain.
//
// # Old versions of etcd
//
// The client logs each of these limitations once to Config.Logger:
//   - Before 3.4.31 and 3.5.13, progress that a client requests overtakes events, or stops. The client ignores that
//     progress, so watches lose no event, and [Client.ProgressErr] names the version.
//   - Before 3.4.36 and 3.5.18, a watch that starts exactly at the revision of a compaction can miss a delete at that
//     revision.
//   - Before 3.6, Status reports no quota, so queues and topics can fill the store.
//
// The first two are logged within 30 s of starting a watch, when the client first requests progress. The third is
// logged at the first enqueue or publish.
//
// Where the client cannot request progress, which is also the case behind etcd grpc-proxy, an idle watch advances only
// with etcd's periodic notification. That comes every 10 minutes by default, and only to a watch with [WithProgress].
// The consequences are:
//   - After a lost connection, a watch ends with [ErrCompacted] more often. The recipes then read again.
//   - A cache's Sync and WaitRev read the whole prefix again when the latest writes were to other keys. That takes at
//     least 150 ms, and the cache's Events yields Resynced.
//   - A healthy cache's Stale grows up to the interval of the notifications.
//
// # Names for the recipes
//
// These names are exported only because the recipes are other packages. They stay compatible like all others, but a
// program needs them only to write a recipe of its own:
//   - Shutdown: [Session.Hold], [Session.Enter], [Session.LeaseContext], [Session.RenewalContext], [Session.LeaseRemaining],
//     [Session.HoldersFinishWithin], [Session.HoldersDelayRevocation], [Client.Closing], [Client.Cleanup], [Client.Go].
//   - State that calls share: [Local], [TxLocal].
//   - Transactions shared with a caller: [Client.Begin], [Tx.Commit], [Tx.Lend], [Tx.In], [Compare.In], [Compare.AsHold],
//     [Tx.StageLate], [LateWrite], [Tx.Contends], [Tx.CheckReads], [Tx.Drains].
//   - Recovery: [Session.Doubt], [WithReserve], [WithoutReserve].
//   - Reports to hooks: [Client.Hooks], [OutcomeOf], [hooks.Set.Start], [hooks.Set.Report], [hooks.Set.Announce].
//
// # Limits
//
// A client has at most 64 endpoints, 1,000 sessions and 250,000 watches. It starts no goroutine for a request, and
// [Client.Close] waits for all of its background goroutines.
//
// [docs/guarantees.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/guarantees.md
// [Proxies]: https://github.com/latchkey-go/latchkey/blob/main/docs/etcd.md#proxies
package client
