// Package admin reads and changes a queue's jobs from outside the fleet: it lists, counts, watches,
// cancels, buries, reschedules and purges.
//
// A job's state is in two places: its item, and the entry of a journal if a worker has claimed it or given it back. The
// entry also says which jobs of a chunk have ended.
//
// An item is the key of one job, or of a chunk of several jobs. A journal is a key that lists one worker's claims in a
// shard. A parked journal has no worker, and keeps a claim that was given back.
//
// Changes of many jobs are written in the batches of package bulk: remove.go deletes items, and edit.go changes them.
//
// A tenant's items are in lines; see package schema. lines.go counts them, and linesample.go estimates them.
//
// The invariants:
//
//  1. A call changes one incarnation of the queue, and only items that still have the create revision that it has read.
//  2. A chunk and the journal of a live worker are never rewritten. A job leaves its chunk by a bit in a parked journal,
//     by the act of the worker that holds the chunk, or when the chunk is replaced by its remaining jobs.
//  3. A transaction that moves an item or writes a parked journal deletes the shard's token. So the shard's owner reads
//     the shard again before it claims anything.
//  4. A transaction that deletes a claimed item tells its worker: by a cancel key, or on a full store by deleting the
//     tokens. The job's Tx compares the item, so it does not commit in any case.
//  5. A job that is shown to a user has its item and its claim from one revision. Of two revisions, a job that ends
//     in between would look ready.
package admin
