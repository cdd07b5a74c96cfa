// Package lifecycle runs the work that outlives a call, and makes the next call on the same name wait for it. So a caller
// can give up and call again at once, and never meets the keys of its first attempt.
//
//	first call:   Settle ─► Run(attempt) ─► context ends, the call returns
//	                             └──► attempt returns ─► undo deletes its keys ─┐
//	second call:                              Settle waits . . . . . . . . . . .└─► Run(attempt)
//
// A [Scope] is a client, a namespace and the name of a lock, election, barrier, service or group. It is not a key, because
// some recipes use a new key for each attempt; nor a session, because registrations outlive sessions. A [Task] is background
// work in a scope. It is a cleanup if it releases or undoes something, and it is abandoned when no caller waits for it.
//
// Once a session has ended, [Remains] owns the deletion of the keys that its holders and waiters still have.
//
// # Waits and requests
//
// Every call of a recipe that uses the cluster is of one of two kinds, and has no timeout of its own:
//
//   - A wait, such as Acquire, lasts until it succeeds, fails permanently, or its context ends. It uses its context as it is,
//     and [retry.Wait] for its timeout.
//   - A request, such as TryAcquire or Release, gets the client's RequestTimeout if its context has no deadline. It uses
//     [retry.Bounded].
//
// Both return as soon as that context ends, and their cleanup continues as an abandoned task. A wait that calls a user's
// function, such as Do, ends with a request; see [Final].
//
// # Invariants
//
//  1. A task is recorded as abandoned before the call that gives up on it returns.
//  2. [Scope.Settle] returns nil only when every task that was abandoned before it began has ended, and every task that
//     those have abandoned. It waits for no later ones, so concurrent calls cannot starve it. Every call that creates
//     keys calls it first.
//  3. A task waits only for the cluster and for its own subtasks: never for a holder, and never in Settle. A task of
//     [Scope.AfterSession] may wait for a holder of a session that has ended, which has at most a TTL.
//  4. A task ends with its client at the latest. Client.Close waits briefly for cleanups, and then revokes the leases.
//  5. A scope without abandoned tasks takes no memory and no goroutine.
package lifecycle
