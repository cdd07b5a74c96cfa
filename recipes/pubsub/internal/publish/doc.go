// Package publish appends messages to a topic: one at a time, in a caller's transaction, or in batches.
//
//	Writer.Publish ----------------.
//	Publisher.Add -> batcher -> commit: one record for each partition, under one id
//	Writer.Stage -> the caller's transaction
//
// The invariants:
//
//  1. A message gets its partition from the incarnation that its commit compares. If the topic has been created again,
//     the commit is refused and built again for the new one, so an acknowledged message is where readers look.
//  2. A commit is resent unchanged until its outcome is known. Its conditions, that the floor is below its id and that its
//     keys are new, let it be applied once. It gets another id only when the first can no longer be applied.
//  3. An id's seed is a revision that the cluster has reached. A commit proves that by a recent record of that revision,
//     or else by a read before each attempt.
//  4. The messages of a transaction are numbered at its commit, by topic and then in the order of the calls. So no two
//     messages of a cluster have the same offset, whatever their topics and Writers.
package publish
