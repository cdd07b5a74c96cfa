// Package barrier makes processes wait for each other.
//
//	in, err := barrier.NewDouble(c, "jobs/import", 50).Enter(ctx) // returns when all 50 have entered
//	if err != nil {
//		return err
//	}
//	working, stop := context.WithCancel(in.Context()) // ends if this member is lost or the barrier breaks
//	defer stop()
//	defer context.AfterFunc(ctx, stop)() // and with ctx, as on SIGTERM
//	if err := work(working, in.Arrival().Index); err != nil {
//		return errors.Join(err, in.Fail(ctx, err)) // the others get ErrBroken with the reason
//	}
//	return in.Leave(ctx) // returns when all 50 have finished
//
// There are five kinds:
//   - [Gate] blocks all waiters until it is opened.
//   - [Double] makes a fixed number of members start and finish together.
//   - [Cyclic] makes the same members meet after each round, and can run an action in between ([WithAction]).
//   - [Phaser] does the same for members that come and go.
//   - [Latch] opens when a number of distinct ids have been counted.
//
// A member is one caller that has joined a double barrier, a cyclic barrier or a phaser. The number of parties is how many
// members a double or cyclic barrier needs, and each member takes one of that many slots. One round of a barrier is a
// generation. A member withdraws if its caller gives up while it joins, and is lost if it disappears without leaving.
//
// [Gate] and [Double] are part of the core. The extras, which get no new features, are [Cyclic], [Phaser], [Latch] and
// the policies [Shrink] and [Wait]. See "Core and extras" in docs/recipes/README.md.
//
// # How a phase works
//
// A phase is one meeting of the members. A generation of a cyclic barrier or a phaser is one phase. That of a double
// barrier is two: the members gather to start, then work "inside" and meet again to finish.
//
// One key, the record, holds the settings, the number of the current phase, and how the previous phase ended. There is no
// coordinator. Any process changes the record, by compare-and-swap, so each decision is made once.
//
//		join ──► arrive ──► the last arrival writes the next record ──► all see it, and continue
//		           a loss or a failure marks the record as broken ──► all get ErrBroken, and leave ──► a new phase
//
//	 1. A member joins by creating a member key with its session's lease, and incrementing a counter of joins. If that makes
//	    more members than parties, it removes the key again and waits for a free slot. If all earlier members are gone,
//	    their counters are deleted first.
//	 2. A member arrives by creating an arrival key, in a transaction that also counts the members and arrivals. While a
//	    double barrier gathers, the join of step 1 is the arrival.
//	 3. The member that finds enough arrivals writes the record of the next phase, with the list of the members, and deletes
//	    the arrival keys. This is called a trip. It fails, and is considered again, if a member has joined or left since the
//	    count. With an action, the record first names the member that runs it, and that member writes the trip afterwards.
//	 4. Every process watches the record. A member continues when the record has a later phase than the one it waits for.
//	 5. A member that leaves or withdraws deletes its keys and increments a counter of exits. One that dies only loses its
//	    keys, with its lease. So the number of lost members is joins - exits - member keys. Every process watches the
//	    deletion of member keys, then counts, and applies the [LossPolicy].
//	 6. A phase is broken by writing the reason into the record: by a member that fails, or after a loss by any process. It
//	    then admits no members. When the last member key is gone, any process deletes the counters and starts a new phase.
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
//   - The exits of one run of a job do not count for the next. A run is over when all members are gone. With Shrink, a
//     cyclic barrier also needs all its parties again when no member of its last generation remains.
//   - Every lost member is detected, even by members that never saw it, because the store counts how many joined.
//   - The action runs after all members have arrived and before any continues. It runs once, unless its member is lost
//     or leaves.
//   - An arrival counts once, also when a call is repeated after its deadline. Enter, Join and Register first wait until
//     this client's earlier attempts on the name have been undone.
//   - A generation or phase that was broken or reset is never reported as completed. While release 0.2.0 or older also
//     uses a phaser, [Phaser.AwaitAdvance] knows that only of the phase just before the current one.
//   - [Arrival.Token] is a fencing token. It is the same for all members, and larger than that of every earlier
//     generation.
//   - A latch counts an id once, however often it is reported. The last count opens the latch in the same transaction.
//     Counts outlive the processes that made them. A latch that is deleted and made again starts without counts.
//
// # Failure handling
//
// A member is lost when its session ends or its key is deleted. Its context then ends with a
// [*LostError], and its calls return that error. For the other members the [LossPolicy] applies, whether they are
// gathering, working or leaving: [Break] ends the generation with [ErrBroken], [Wait] lets another process take the
// slot, and Shrink continues without it. Inside a double barrier, Wait counts the member as having left.
//
// A lost or broken handle never recovers: leave, then enter or join again. A broken barrier resets itself when all its
// members have left or are lost. A call that waits for that, or for a slot that a member with its own session and name
// has, logs a warning and says so in its error.
//
//   - A member dies or is cut off: it is lost when its lease expires, one TTL after the last renewal. Each change of
//     the cluster's leader can add a full TTL.
//   - A member's work fails: it calls Fail. Under every policy the others get ErrBroken with the reason.
//   - A member's work panics: a deferred Leave, Await, Arrive or ArriveAndDeregister acts as Fail, also in a function that
//     recovers. [Latch.CountDown], and [Gate.Open] without a session, are refused if they are deferred directly.
//   - The client or the session is closed: the member's context ends. Close waits for Leave or Fail, at most for
//     [client.Session.StopTime], and only then is the member lost to the others. Reset and a revocation give no such time:
//     use the token or a guarded transaction.
//   - A member dies inside a double barrier after Leave has recorded that it finished: it is not lost.
//   - The caller's context ends: the call returns at once, and can be repeated. A member that was joining withdraws in the
//     background, which is no loss. Leave and Fail still take effect. [client.Client.Close] gives these writes a second.
//   - A double barrier starts with a member before its withdrawal arrives: a repeated Enter continues as that member.
//     Without one, the member is lost after 2 s.
//   - The action's process dies: another member runs the action again with a larger token, and the first run's
//     transactions fail.
//   - The action fails or panics: all members get ErrBroken and [ErrAction].
//   - The action hangs: all members wait. Another runs it once that member has left. Leave returns at once, but the
//     member's key stays until the action has returned, for at most one TTL, or after Fail for the stop time.
//   - A response is lost, or history is compacted: no effect. A member joins once or not at all, even if its request
//     arrives late.
//   - The cluster is unreachable: a wait lasts until its context or the member's session ends. A request also ends after
//     the client's RequestTimeout, if its context has no deadline. Each method says which it is.
//   - The session is lost, or the cluster is re-created or restored: members get [ErrLost]. Waits on gates, latches and
//     [Phaser.AwaitAdvance] continue. A missing gate is open.
//   - The store is full: members wait. [Gate.Hold] and a latch's writes get [client.ErrNoSpace].
//
// Members of release 0.3.0 and older take part beside current ones, and are told of failures. They count a withdrawal as a
// loss under Shrink, and their own under Break too. They also count a member that dies after it has finished.
// Those of release 0.4.0 and older can count the exits of one run for the next.
//
// # Names and keys
//
// A name must not be empty, end in "/", contain "//", or have "read", "write", "g" or "d" as its last segment. Package
// recipes/names builds a valid name from any text. While a barrier has members, using its name with other settings,
// such as another number of parties, gives [ErrConflict].
//
// A gate is closed while the key "<name>" exists, as with etcd's recipe.Barrier. A barrier's record, "<name>.gen", is
// permanent. The keys under "<name>/g/" are deleted when all members have gone, or by the next process to join if the
// last member was lost. docs/internals/keys.md describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each member one request to enter and one to leave, plus three or four requests in
// all. Each process has two watches for a barrier, which get one event for each phase however many members there are. A
// barrier has at most 4,096 parties.
package barrier
