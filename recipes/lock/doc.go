// Package lock provides distributed locks, read-write locks and semaphores. They are fair, are released when their
// holder dies, and tell a holder why it lost them.
//
//	err := lock.New(c, "accounts/7").Do(ctx, func(ctx context.Context, h *lock.Held) error {
//		return store.Write(ctx, data, h.Token()) // ctx ends, with a cause, if the lock is lost
//	})
//
// [Lock.Acquire] waits for the lock and [Lock.TryAcquire] does not. Both return a [Held]: one acquisition, with a
// fencing token, a context that ends with it, and a transaction that commits only while it lasts. [AcquireAll] takes
// several locks at once, and [Lock.OncePer] admits one caller in each period. For operators, [Inspect], [Watch] and
// [List] show holders and waiters, [RequestRelease] asks a holder to release, and [Break] takes a lock away. All but
// List also work on read-write locks and semaphores.
//
// A lock belongs to a session, by default the client's. It is not reentrant: without [WithReentrant], a holder that
// acquires it again with the lock's context gets [ErrWouldDeadlock]. With any other context it waits like any contender.
//
// Each contender creates a key attached to its session's lease. The keys form a queue, ordered by create revision:
//
//	accounts/7/694d   created at revision 7    holds the lock, with token 7
//	accounts/7/1a2b   created at revision 9    watches the key of revision 7
//	accounts/7/77c0   created at revision 12   watches the key of revision 9
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/lock.md.
// Read-write locks have [docs/recipes/rwlock.md], and semaphores [docs/recipes/semaphore.md].
//
// This package is part of the core. Its extras are barging ([WithBarging]) and upgrades ([RWLock.ULock],
// [RWLock.TryULock], [UpgradeableHeld]). See [Core and extras].
//
// # Waits and requests
//
// A wait, such as Acquire, lasts until it succeeds, fails permanently, its session is lost, or its context ends. A request,
// such as TryAcquire or Release, gets [client.Config].RequestTimeout if its context has no deadline. Both return as soon as
// that context ends, and clean up in the background. The client's next call on the same name waits for that cleanup, so it
// is safe to give up and call again at once. The new call starts at the end of the queue.
//
// # Release
//
//  1. Release ends the handle's context, so the holder is told before the lock can pass on.
//  2. One transaction deletes the holder's key, if it still has the holder's token. The next waiter watches that key, and
//     now holds the lock.
//  3. Without a response, the transaction is repeated in the background. If the session ends first, the key is deleted
//     when the cluster responds again, or with its lease.
//  4. Release returns nil when the deletion is confirmed, and [client.ErrUncertain] if it gives up first. The caller has
//     nothing more to do in either case.
//
// # Guarantees
//
//   - One holder: a lock has at most one holder at any revision. A contender holds it from the revision at which no
//     older key is left, until its own key is deleted by Release, by an operator or with its lease.
//   - Order: waiters are served in the order in which their requests reached the cluster. Goroutines that share a
//     session share one position in the queue, and are served one at a time in the order of their calls. TryAcquire
//     never waits in the queue.
//   - Tokens: the fencing token is the key's create revision. It is larger than every earlier holder's and does not
//     change during the hold.
//   - Fencing: [Held.Txn] and [Held.Guard] fail once the key is gone, however late the request arrives. They can still
//     succeed between the loss of the session and the expiry of its lease, when no other process holds the lock.
//   - Stop time: the next holder starts only after the release, or the session's stop time after [Held.Context] has
//     ended; see "Stopping" in package client. [Break] and a revoked lease give no such time.
//   - Sets of locks: AcquireAll takes all locks or none, and creates all its keys at one revision. Of any two callers,
//     one is ahead in every queue that they share, so they cannot deadlock.
//   - Writers and permits: a read-write lock's writer is its only holder. A semaphore grants no permits beyond its
//     limit.
//   - No needless wait: with any set of options, no caller is refused or left waiting while what it asks for is free. A
//     lock is not free during its delay, or while an earlier caller waits for it.
//   - Periods: with [Lock.OncePer], each period has at most one run. A schedule that shifts within the tolerance that
//     OncePer describes loses none.
//   - Locks of etcd's clients: a Lock uses the same keys as etcd's concurrency.Mutex, "etcdctl lock" and the v3lock
//     service, so they exclude each other. The name must be exactly the same, with any slash at its end.
//
// A lock alone is not mutual exclusion: a paused holder can resume after its lease has expired, and act before it
// notices. [Held.Valid] narrows that window to the time between the check and the effect. Only a resource that rejects
// old tokens closes it; see package [github.com/latchkey-go/latchkey/recipes/fence].
//
// # Failure handling
//
// A lost lock ends the holder's context with a [*LostError], which matches [ErrLost] and its reason. A waiter returns
// the same error. A lost handle never recovers; acquire again.
//
//   - The holder dies: the next waiter gets the lock when the lease expires (see "Sessions and trust" in package
//     client) and any [WithDelay] has passed.
//   - The key is deleted, taken away by [Break], or overwritten without its lease: the context ends at once with
//     [ErrDeleted], [ErrBroken] or [ErrDetached], and the next waiter gets the lock.
//   - A member of the cluster fails, or history is compacted: no effect.
//   - The cluster is unreachable: the lock stays valid for [Held.Remaining], and [Held.States] warns after half a TTL.
//     Waiters keep waiting. Once the session is lost, holders and waiters get [client.ErrSessionLost]. If the context
//     ends first, the error says why the cluster is unreachable. A wait that has no session yet keeps trying to
//     create one.
//   - A response is lost: the create or release is repeated until its outcome is known or the session ends. For 30 s
//     after a create without a response, a key that appears late is removed.
//   - The caller's context ends: Acquire returns at once and leaves no key. A request in flight is undone in the
//     background.
//   - The store is full: if it has no reserve left (see [docs/capacity.md]), new calls get [client.ErrNoSpace] and hold
//     nothing, even if etcd has applied the write that it refused. Holders, Release and Break are unaffected, and
//     waiters keep their positions.
//   - The cluster is re-created or restored: holders and waiters get ErrLost, and Watch reads again. The new cluster
//     can grant the lock before a holder has noticed, unless it starts at least a TTL after the old one has stopped.
//   - The password changes: the context ends with [client.ErrUnauthenticated] when the client next logs in. The lock
//     passes on when the lease expires.
//   - The client (at 250,000) or the server has no watches left: a holder polls its key every second instead, and further
//     acquisitions of the session get [client.ErrLimit].
//
// # Read-write locks
//
// A lock from [NewRW] admits many readers ([RWLock.RLock]) or one writer ([RWLock.Lock]). All wait in one queue: a
// reader waits for the writers ahead of it, and a writer for everything ahead of it. Neither side starves, and
// consecutive readers enter together.
//
// A reader cannot be upgraded, because two that tried would deadlock. [RWLock.ULock] reads alongside readers, excludes
// other upgradeable holders, and can become a writer with [UpgradeableHeld.Upgrade], which waits only for the current
// readers. [WriteHeld.Downgrade] turns a writer into a reader. No other writer gets in during either change.
//
// Writers' tokens increase, including those of upgraded holders. A reader's token is no fencing token, and its
// context does not carry it.
//
// The failures above apply, and also:
//   - A call whose context derives from a live handle of the same lock returns [ErrWouldDeadlock] instead of waiting,
//     unless it shares the lock by [WithReentrant].
//   - If Downgrade returns [client.ErrUncertain], the write lock has ended. Call it again, or Release.
//   - If Upgrade gives up, the lock is kept, and readers are readmitted in the background.
//   - If history is compacted during an upgrade, a reader may queue again behind the upgrade.
//   - On a full store without a reserve, Upgrade and Downgrade return [client.ErrNoSpace], and the lock is kept.
//
// # Semaphores
//
// A semaphore from [NewSemaphore] grants permits up to a limit. [Semaphore.Acquire] gets all the permits that it asks
// for or none, in order of arrival unless [WithBarging] is given. A request is granted at the first revision at which
// it fits within the limit, together with all earlier requests and any permits still held from an earlier limit.
// Permits have no fencing token. [Semaphore.TryAcquire] is refused only if the permits are held or waited for, however
// many callers race for them.
//
// The limit is stored, so a program with a different one gets [ErrLimitConflict]. [Semaphore.SetLimit] changes it at
// run time, and lowering it revokes nothing. Unless SetLimit set it, the stored limit is deleted with the last release;
// if all holders died, the next program replaces it. A barging waiter with a limit of zero stores it again.
//
// The failures above apply, and also:
//   - If the limit drops below a waiter's request, the waiter gets [ErrPermits], unless the limit is zero.
//   - If the limit's key is deleted, the programs' own limit applies. If it holds other data, calls get
//     ErrLimitConflict until SetLimit is called.
//   - If [Permit.Shrink] returns [client.ErrUncertain], use only the remaining permits. Call it again, or Release.
//   - On a full store without a reserve, Release works, waiters wait for space, and Shrink and new calls get
//     [client.ErrNoSpace].
//
// # Names and keys
//
// A name may end in slashes, and "a/" is another lock than "a". It must not be empty, contain "//" before those slashes,
// or have "read", "write", "g" or "d" as its last segment before them. Package recipes/names builds a valid name from any
// text. [docs/internals/keys.md] describes the keys and values.
//
// Only keys directly under "<name>/" take part, so locks on "a" and "a/b" are independent. Deeper keys only make an
// acquisition read more. A key of another recipe directly under the name gives [ErrConflict]. So does a key that is not
// attached to the lease in its name, such as a counter "seats/4711" under the lock "seats"; that key is never changed.
//
// etcd's clients also wait for deeper keys, which is stricter but safe. An RWLock works with etcd's experimental
// recipe.RWMutex, provided that no program upgrades or downgrades. Do not use "etcdctl lock a" beside a semaphore "a/b":
// etcdctl also waits for the key that stores the semaphore's limit.
//
// # Costs
//
// An uncontended lock costs one transaction to acquire and one to release, and so does a set of up to 40. A waiter adds
// at most one read each time its predecessor leaves, and sends only the session's renewals in between. A holder starts
// to watch its own key after 10 ms, and a waiter after 100 ms. Valid and Remaining are local and do not allocate.
//
// [docs/recipes/rwlock.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/rwlock.md
// [docs/recipes/semaphore.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/semaphore.md
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package lock
