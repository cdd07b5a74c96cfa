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
// A member is one caller that has joined a double barrier, a cyclic barrier or a phaser. The number of parties is how
// many members a double or cyclic barrier needs, and each member takes one of that many slots. One round of a barrier
// is a generation, or for a phaser a phase. A member withdraws if its caller gives up while it joins, and is lost if it
// disappears without leaving.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/barrier.md.
//
// [Gate] and [Double] are part of the core. The extras are [Cyclic], [Phaser], [Latch] and the policies [Shrink] and
// [Wait]. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Double.Enter], lasts until it succeeds, fails permanently, or its context or the member's session
// ends, also through an outage. A request, such as [Gate.Open], gets [client.Config].RequestTimeout if its context has
// no deadline.
//
// # Guarantees
//
//   - All parties: a generation of a double or cyclic barrier completes at a revision at which exactly its number of
//     parties is present, or with [Shrink] all that remain. Extra processes wait for the next generation, or give up
//     with [ErrFull].
//   - One list: all members see the same member list, in order of arrival. One member writes it, in a transaction that
//     fails if a member has left in the meantime. With more than 100 members, one that dies just then may be listed as
//     arrived, and its loss is reported right after.
//   - Separate generations: a fast member that returns is not counted in the previous round, and keys left by one round
//     do not open the next.
//   - Separate runs: the exits of one run of a job do not count for the next. A run is over when all members are gone.
//     With Shrink, a cyclic barrier also needs all its parties again when no member of its last generation remains,
//     even if a new member has joined by then. Runs that can overlap need their own names: the barrier cannot tell two
//     apart if the second joins before the first has left, and the first either completed no generation or loses a
//     member afterwards.
//   - Lost members: every lost member is detected, even by members that never saw it, because the store counts how many
//     joined.
//   - Actions and arrivals: the action runs after all members have arrived and before any continues. It runs once per
//     generation, unless its member is lost or leaves. An arrival counts once, also when a call is repeated after its
//     deadline: Enter, Join and Register first wait until this client's earlier attempts on the name have been undone.
//     A generation or phase that was broken or reset is never reported as completed.
//   - Tokens: [Arrival.Token] is a fencing token. It is the same for all members, and larger than that of every earlier
//     generation.
//   - Latches: a latch counts an id once, however often it is reported. The last count opens the latch in the same
//     transaction. Counts outlive the processes that made them. A latch that is deleted and made again starts without
//     counts.
//   - Failed parties: a member that calls Fail breaks its barrier under every policy, and the others get [ErrBroken]
//     with the reason. One that withdraws, or dies inside a double barrier after Leave has recorded that it finished,
//     does not.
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
// After the loss of a session, a client that reconnects in time keeps a member's key until that member calls Leave or Fail:
// at most for a TTL, and at least for the stop time unless the client is closed. Its Enter, Join and Register wait until such keys
// are gone. If the loss has left a request to join without a response, they wait until the lease is gone. A restore can bring
// back the key of a member that had left long before, which then counts until its lease expires.
//
//   - A member dies or is cut off: it is lost when its lease expires; see "Sessions and trust" in package client.
//   - A member's process restarts before its old lease has expired: it counts twice until then, even with the same
//     [WithMember], so a generation can start with too few live members. A cluster that returns from an outage
//     gives that lease a new TTL, so a fixed delay of restarts is not enough. Check [Arrival.Members] for a repeated name.
//   - A member's work panics: a deferred Leave, Await, Arrive or ArriveAndDeregister acts as Fail, also in a function
//     that recovers. [Latch.CountDown], and [Gate.Open] without a session, are refused if they are deferred directly.
//     To report the work as finished anyway, make the call after the function that recovers has returned.
//   - The client or the session is closed: the member's context ends. Close waits for Leave or Fail, also if the
//     barrier is broken, at most for [client.Session.StopTime], and only then is the member lost to the others. Reset
//     and a revocation give no such time: use the token or a guarded transaction.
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
//   - The cluster is unreachable: waits continue, unless the member's session ends, and requests time out. With the default
//     TTL, a member that only waits to enter thus gets [ErrLost] after about 8 s.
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
// permanent, and a [client.Typed] or a cache over the same prefix reads it as a value, so give barriers their own
// prefix. The keys under "<name>/g/" are deleted when all members have gone, or by the next process to join if the last
// member was lost. [docs/internals/keys.md] describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each member one request to enter and one to leave, plus three or four requests in
// all. Each process has two watches for a barrier, which get one event for each phase however many members there are. A
// barrier has at most 4,096 parties.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package barrier
