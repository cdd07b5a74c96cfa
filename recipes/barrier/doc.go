// Package barrier makes processes wait for each other.
//
//	in, err := barrier.NewDouble(c, "jobs/import", 50).Enter(ctx) // returns when all 50 have entered
//	if err != nil {
//		return err
//	}
//	work(in.Context(), in.Arrival().Index) // ends, with a cause, if this member is lost or the barrier breaks
//	return in.Leave(ctx)                   // returns when all 50 have finished
//
// There are five kinds:
//   - [Gate] blocks all waiters until it is opened.
//   - [Double] makes a fixed number of members start and finish together.
//   - [Cyclic] makes the same members meet after each round, and can run an action in between ([WithAction]).
//   - [Phaser] does the same for members that come and go.
//   - [Latch] opens when a number of distinct ids have been counted.
//
// One round of a barrier is a generation.
//
// # Guarantees
//
//   - A generation of a double or cyclic barrier completes at a revision at which exactly its number of parties is
//     present, or with [Shrink] all that remain. Extra processes wait for the next generation, or give up with
//     [ErrFull].
//   - All members see the same member list, in order of arrival. One member writes it, in a transaction that fails if a
//     member has left in the meantime. With more than 100 members, one that dies just then may be listed as arrived,
//     and its loss is reported right after.
//   - Generations do not mix. A fast member that returns is not counted in the previous round, and keys left by one
//     round do not open the next.
//   - Every lost member is detected, even by members that never saw it, because the store counts how many joined.
//   - The action runs after all members have arrived and before any continues. It runs once, unless its member is lost
//     or leaves.
//   - An arrival counts once, also when Await or Arrive is called again after a deadline.
//   - A generation or phase that was broken or reset is never reported as completed. While release 0.2.0 or older also
//     uses a phaser, [Phaser.AwaitAdvance] knows that only of the phase just before the current one.
//   - [Arrival.Token] is a fencing token. It is the same for all members, and larger than that of every earlier
//     generation.
//   - A latch counts an id once, however often it is reported. The last count opens the latch in the same transaction.
//     Counts outlive the processes that made them. A latch that is deleted and made again starts without counts.
//
// # Failure handling
//
// A member is lost when its session ends, its key is deleted, or it gives up. Its context then ends with a
// [*LostError], and its calls return that error. For the other members the [LossPolicy] applies, whether they are
// gathering, working or leaving: [Break] ends the generation with [ErrBroken], [Wait] lets another process take the
// slot, and Shrink continues without it. Inside a double barrier, Wait counts the member as having left.
//
// A lost or broken handle never recovers: leave, then enter or join again. A broken barrier resets itself when all its
// members have left or are lost.
//
//   - A member dies or is cut off: it is lost when its lease expires, one TTL after the last renewal. Each change of
//     the cluster's leader can add a full TTL.
//   - The caller's context ends: the call returns at once. Enter and Join are undone in the background, which counts as
//     a loss. Leave still takes effect. Leave, Await and Arrive can be called again.
//   - The action's process dies: another member runs the action again with a larger token, and the first run's
//     transactions fail.
//   - The action fails or panics: all members get ErrBroken and [ErrAction].
//   - The action hangs: all members wait. Another runs it once that member has left.
//   - A response is lost, or history is compacted: no effect. A member joins once or not at all, even if its request
//     arrives late.
//   - The cluster is unreachable: members wait until their context or session ends.
//   - The session is lost, or the cluster is re-created or restored: members get [ErrLost]. Waits on gates, latches and
//     [Phaser.AwaitAdvance] continue. A missing gate is open.
//   - The store is full: members wait. [Gate.Hold] and a latch's writes get [client.ErrNoSpace].
//
// # Names and keys
//
// A name must not be empty, end in "/", contain "//", or have "read", "write", "g" or "d" as its last segment. Package
// recipes/names builds a valid name from any text. While a barrier has members, using its name with other settings,
// such as another number of parties, gives [ErrConflict].
//
// A gate is closed while the key "<name>" exists, as with etcd's recipe.Barrier. A barrier's record, "<name>.gen", is
// permanent. The keys under "<name>/g/" are deleted when all members have gone, or by the next process to join if the
// last member was lost. docs/keys.md describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each member one request to enter and one to leave, plus three or four requests in
// all. Each process has two watches for a barrier, which get one event for each phase however many members there are. A
// barrier has at most 4,096 parties.
package barrier
