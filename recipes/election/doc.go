// Package election elects one leader among processes, gives each leader a fencing token, and tells observers who leads.
//
// To run one instance of a service at a time:
//
//	e := election.New[string](c, "svc/leader")
//	err := e.Run(ctx, addr, func(ctx context.Context, l *election.Leadership[string]) error {
//		return serve(ctx, l.Term()) // ctx ends, with a cause, when the leader must stop
//	})
//
// [Election.Run] repeats the following cycle. To lead only once, call [Election.Campaign], which waits until the caller
// leads and returns a [Leadership].
//
//	campaign ──► lead: call the function ──► it returns ──► resign
//	   ▲                                                      │
//	   └──────────────────────────────────────────────────────┘
//
// The other entry points are:
//   - Find the leader: [Election.Leader] returns the current leader, and [Election.Observe] follows the changes.
//   - Act as the leader: [Leadership.Proclaim] changes the value that the leader publishes, such as its address.
//     [Leadership.Resign] ends the leadership, and [Leadership.HandOver] also names the next leader.
//   - Influence who leads: [Election.RequestStepDown] asks the leader to resign. [WithPriority] ranks the candidates,
//     and [WithPreempt] makes a candidate ask a leader with a lower priority to resign. [WithHealth] excludes unhealthy
//     candidates.
//   - Restart quickly: [WithIdentity] lets a restarted leader lead again at once. But if the old process is in fact
//     still running, both processes can act as the leader.
//   - Check locally: [Election.IsLeader] and [Election.ReadyHandler] tell a scheduler or a load balancer whether this
//     process leads.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/election.md.
//
// This package is part of Latchkey's core, which gets new features. Three of its features are extras, which stay
// compatible but are not extended: priorities ([WithPriority]), preemption ([WithPreempt]) and health checks
// ([WithHealth]). See [Core and extras].
//
// # Who leads
//
// Each candidate creates a key that is attached to the lease of its session. The keys form a queue, ordered by the
// revision at which they were created. Normally, the first candidate in the queue leads.
//
// A candidate that reaches the front of the queue can yield instead of leading: it gives up its position, and joins the
// end of the queue again. It yields if the previous leader has named another candidate as its successor. If no
// successor is named, it yields if another candidate has a higher priority, so that the candidate with the highest
// priority leads. The election has no leader while candidates are yielding.
//
// # Waits and requests
//
// Each call that reaches the cluster is either a wait or a request. A wait, such as Campaign, lasts until it succeeds,
// it fails permanently, or its context ends. A request, such as Resign, times out after [client.Config].RequestTimeout
// if its context has no deadline.
//
// Both kinds of call return as soon as their context ends, and clean up in the background. The client's next Campaign
// in the same election waits for that cleanup, so it is safe to give up and call again at once.
//
// # Guarantees
//
//   - One leader: there is at most one leader at any revision. The candidate whose key has the smallest create revision
//     becomes the leader, unless it first gives up its position to a named successor or to a candidate with a higher
//     priority (see "Who leads"). The leader leads until its key is deleted by Resign, by an operator, or by the end of
//     its lease. A new candidate displaces the leader only if both have the same [WithIdentity]. Any other candidate
//     can only ask the leader to step down.
//   - Terms: a leader's term, which is its fencing token, is the create revision of the leader's key. The term is
//     larger than the term of every earlier leader, and does not change during the leadership.
//   - Confirmed election: Campaign succeeds only after it has confirmed, in one atomic step, that the candidate's key
//     exists, is attached to its lease and is first in the queue. So a candidate whose session has ended while it
//     waited is never elected. After Campaign succeeds, [Leadership.Valid] is true until the client sees that the key
//     was deleted, or the session is lost.
//   - Fencing: a transaction that uses [Leadership.Txn] or [Leadership.Guard] fails once the leader's key is gone,
//     however late the transaction reaches the cluster. After the leader's session is lost, the key can remain until
//     the lease expires, so such a transaction can still succeed. That is safe, because no other process leads while
//     the key exists.
//   - Stop time: the next leader starts only after the previous leader has resigned, or has had time to stop its work.
//     That time is [client.Session.StopTime], 2 s by default, counted from the end of [Leadership.Context]; see
//     "Stopping" in package client. A leader gets no time to stop if an operator deletes its key or revokes its lease,
//     or if a candidate with the same [WithIdentity] replaces it. To be safe in those cases, send the fencing token
//     ([Leadership.Term]) with each write, and make the receiving resource reject old tokens.
//   - Cost of joining: a candidate that joins the election reads a bounded number of keys, however many candidates are
//     waiting. Only the candidate at the front of the queue reads the priorities of all candidates.
//   - Step-down requests: a request to step down applies only to the leader for which it was made. If another leader
//     has taken over in the meantime, the request does not affect that leader.
//   - Confirmed handover: [Election.RequestHandOver] returns nil only after the named candidate has become the leader.
//     During the handover, each candidate that is ahead of the named one reaches the front of the queue, and then gives
//     up its position. The methods Leader, Candidates, Observe, RequestStepDown and RequestHandOver do not treat such a
//     candidate as the leader. A candidate that has crashed or lost its session still counts as a candidate, or as the
//     leader, for as long as its key exists.
//   - Local check of leadership: in the old leader's process, [Election.IsLeader] starts to return an error before
//     another candidate leads, even if that process was frozen. This guarantee does not hold if an operator deletes the
//     leader's key or revokes its lease, or if a candidate with the same WithIdentity replaces the leader.
//   - No needless wait: if the election has no leader and healthy candidates are waiting, one of them becomes the
//     leader, whichever options are used. The priorities of [WithPriority] apply with every combination of options.
//
// An election alone does not guarantee mutual exclusion. A leader whose process is paused can resume after its lease
// has expired, and can act before it notices the loss. Calling [Leadership.Valid] before each action reduces that risk,
// but the process can still be paused between the call and the action. The risk disappears only if the protected
// resource rejects old fencing tokens ([Leadership.Term]); see package [github.com/latchkey-go/latchkey/recipes/fence].
//
// # Failure handling
//
// When a leadership is lost, the leader's context ends with a [*LostError] as its cause. With errors.Is, that error
// matches both [ErrLost] and the reason for the loss. A waiting Campaign that loses its position in the queue returns
// the same type of error. A lost Leadership never recovers. After a loss, Run campaigns again, with a new session if
// necessary.
//
//   - The leader dies: the next candidate leads when the old leader's lease expires; see "Sessions and trust" in
//     package client. Observers see the new leader, or see that there is no leader.
//   - The leader's key is deleted: the leader's context ends at once with [ErrDeleted].
//   - The cluster is unreachable: the leadership stays valid for the time that [Leadership.Remaining] returns. Campaign
//     keeps waiting until its context or its session ends. Run and Observe do not return, and continue after the
//     outage.
//   - A response is lost: the client repeats the request to campaign or to resign, until the outcome is known or the
//     session ends.
//   - The caller's context ends: Campaign returns at once. If a request to join the election is in flight, the client
//     undoes that request in the background. Run returns only after the function that it is running has returned.
//   - The cluster compacts its history: candidates, leaders and observers read the election's keys again, and continue.
//   - The store is full: on Latchkey, elections keep working by using the reserve, which is extra space above the quota
//     (see [docs/capacity.md]). If no reserve is left, or on etcd, which has no reserve, a new Campaign returns
//     [client.ErrNoSpace], and Run keeps retrying. The current leader keeps leading and can still resign.
//   - The cluster is re-created or restored: the leadership is lost, Run campaigns again, and Observe reports the state
//     of the new cluster. The new cluster can issue terms (fencing tokens) that the old cluster has already issued.
//     Terms are revisions, so they do not repeat if the restore raises the revision above those of the old cluster,
//     which Latchkey's restore normally does.
//   - The client's password is no longer valid, or its user loses a permission: once the cluster rejects a request for
//     that reason, Run and Observe return the cluster's error.
//   - The check of [WithHealth] fails, hangs or panics: if the candidate is the leader, it gets a request to step down
//     (a [*StepDown]) that matches [ErrUnhealthy]. If the candidate is waiting, it leaves the queue, and joins again
//     when a check passes.
//   - The successor that a handover has named leaves the election: the next candidate in the queue leads, and
//     RequestHandOver returns [ErrNoCandidate].
//   - A candidate dies while it waits: it stays in the queue until its lease expires. A handover to a candidate that is
//     later in the queue than the dead one has to wait for that expiry. If a handover to the dead candidate itself
//     completes before the expiry, RequestHandOver returns nil although that candidate cannot act as the leader.
//
// # Names and keys
//
// A name must not be empty. It may end in slashes, and "a/" is a different election from "a". Apart from the slashes at
// its end, a name must not contain "//", and its last segment must not be "read", "write", "g" or "d". Package
// recipes/names builds a valid name from any text. Do not use one name for both a lock and an election, because they
// would use the same keys. [docs/internals/keys.md] describes the keys and values.
//
// The queue of candidates consists only of the keys directly under "<name>/". Each candidate's key ends in the id of
// its lease. Calls return [ErrConflict] if a key directly under "<name>/" belongs to another recipe, or ends in the id
// of a lease to which it is not attached. Run does not retry after that error, but returns it.
//
// Candidates use the same keys as etcd's concurrency.Election, "etcdctl elect" and etcd's v3election service. So etcd's
// clients can campaign in the same election, and can observe it. Those clients ignore priorities and handovers. If one
// of etcd's clients is the leader, RequestStepDown and RequestHandOver return [ErrUnheard].
//
// # When a yielding candidate appears to lead
//
// The first candidate in the queue can yield instead of leading: it gives up its position to a named successor, or to a
// candidate with a higher priority (see "Who leads"). Other processes can tell who leads only from the stored keys. In
// two cases, they briefly mistake the yielding candidate for the leader:
//   - While the first candidate gives way to one with a higher priority, a new read of the election, such as a call of
//     Leader, can report the first candidate as the leader. A call of Observe or RequestHandOver that was already
//     running makes that mistake only if the higher-priority candidate joined after the yielding candidate had reached
//     the front of the queue.
//   - A named successor can leave the election just after the first candidate has decided to yield to it. The first
//     candidate is then reported as the leader until its key has left the front of the queue.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package election
