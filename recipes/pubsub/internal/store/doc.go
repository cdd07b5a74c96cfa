// Package store is a topic as it is stored: its keys, settings, records, history and cursors, and the reads and
// conditional writes that publishers, subscriptions, groups and trimming share. docs/internals/keys.md describes the formats.
//
//	Handle (a name) --Current, Refresh--> Topic (one incarnation) --> Txn, Read, Resolve, Slot
//
// A topic that is deleted and created again, or whose cluster is re-created or restored, is another incarnation, with
// its own partitions, offsets and cursors. A [Handle] follows the name from one to the next. A [Topic] never changes.
//
// The invariants:
//
//  1. An incarnation is identified by the client's epoch and the create revision of its settings, which is also that of
//     its floors. [Topic.Txn] compares both, so a write reaches the incarnation that it was computed for, or none.
//  2. A reader of an incarnation ends with [ErrNoTopic] or client.ErrClusterChanged before it would yield a record
//     of another.
//  3. A cursor has one writer, its [Slot]. Each write compares the previous one and has a unique value, so a late write
//     has no effect and the outcome of an uncertain one can be read back.
package store
