// Package store is a queue in the cluster: its configuration and identity, and the requests that producers, workers and
// management share. Package schema has the formats, and docs/internals/keys.md describes them.
//
//	Store (a name) --Current, Load, Ensure--> Queue (one incarnation, one configuration) --> Txn, Do, Commit
//
// A queue that is deleted and created again, or whose cluster is re-created or restored, is another incarnation. A
// [Store] follows the name from one to the next. A [Queue] never changes, and a call uses one incarnation throughout.
//
// The invariants:
//
//  1. An incarnation is identified by the client's epoch and the create revision of its configuration. [Queue.Txn]
//     compares both. [Queue.Do] and [Queue.Commit] compare the epoch, and their transactions compare the revision of a
//     key that is deleted with the queue. So a write reaches the incarnation that it was computed for, or none.
//  2. The marks of all shards that a configuration names exist before it does.
//  3. Within an epoch, the cached Queue only moves to later revisions.
//  4. The configuration changes only by a transaction that compares its mod revision.
package store
