// Package barrier makes processes wait for each other. Each process that takes part is a party.
//
//	in, err := barrier.NewDouble(c, "jobs/import", 50).Enter(ctx) // returns when all 50 have entered
//	if err != nil {
//		return err
//	}
//	working, stop := context.WithCancel(in.Context()) // ends if this party is lost or the barrier breaks
//	defer stop()
//	defer context.AfterFunc(ctx, stop)() // and with ctx, as on SIGTERM
//	if err := work(working, in.Arrival().Index); err != nil {
//		return errors.Join(err, in.Fail(ctx, err)) // the others get ErrBroken with the reason
//	}
//	return in.Leave(ctx) // returns when all 50 have finished
//
// There are five kinds:
//   - [Gate] blocks all waiters until it is opened.
//   - [Double] makes a fixed number of parties start and finish together.
//   - [Cyclic] makes the same parties meet after each round, and can run an action between rounds ([WithAction]).
//   - [Phaser] also has rounds, but its parties can come and go.
//   - [Latch] opens when a number of distinct ids have been counted.
//
// One round of a double or cyclic barrier is called a generation, and one round of a phaser a phase. Some names and error
// texts, such as [WithMember], call a party a member.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/barrier.md.
//
// [Gate] and [Double] are part of the core. The extras are [Cyclic], [Phaser], [Latch] and the policies [Shrink] and
// [Wait]. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Double.Enter], continues through an outage. It lasts until it succeeds, fails permanently, or its context or
// the party's session ends. A request, such as [Gate.Open], gets [client.Config].RequestTimeout if its context has no deadline.
//
// # Guarantees
//
//   - All parties: a generation of a double or cyclic barrier completes only when exactly the required number of parties are
//     present at the same time. With the policy [Shrink], the parties that have not been lost are enough. Further callers
//     wait for the next generation, and get [ErrFull] if their context ends first.
//   - One list: all parties see the same list of parties, in the order of their arrival. One party writes that list, in a
//     transaction that fails if a party has left in the meantime. With more than 100 parties, the list can include a party
//     that dies just then. Its loss is reported right afterwards.
//   - Separate generations: a fast party that comes back for the next round is not counted in the previous round. The keys
//     that one round leaves do not open the next round.
//   - Separate runs: if a job uses the same barrier each time that it runs, the parties that left an earlier run do not count
//     for a later run. A run is over when all its parties are gone. See "Runs that overlap".
//   - Lost parties: every lost party is detected, even by parties that never saw it, because the store counts how many
//     have joined.
//   - Actions and arrivals: a cyclic barrier's action runs after all parties have arrived, and before any party continues.
//     The action runs once in each generation, unless the party that runs it is lost or leaves. An arrival counts once, even if
//     you repeat a call that has timed out. To ensure that, Enter, Join and Register first wait until this client has undone its
//     earlier attempts to join the barrier. A generation or phase that was broken or reset is never reported as completed.
//   - Tokens: [Arrival.Token] is a fencing token. It is the same for all parties, and larger than the token of every earlier
//     generation.
//   - Latches: a latch counts an id once, however often that id is reported. The transaction that stores the last count also
//     opens the latch. Counts outlive the processes that made them. A latch that is deleted and created again starts
//     without counts.
//   - Failed parties: a party that calls Fail breaks its barrier under every policy, and the other parties get [ErrBroken]
//     with the reason. A party that gives up while it waits to join does not break the barrier. Neither does a party of a double
//     barrier that dies after Leave has recorded the end of its work.
//
// # When a party is lost
//
// A party is lost when its session ends or its key is deleted. The party's context then ends with a [*LostError], and
// its calls return that error. The barrier's [LossPolicy] decides what happens to the other parties, whether they are
// entering, working or leaving:
//
//   - [Break], the default except for a phaser, ends the generation. The other parties get [ErrBroken].
//   - [Wait] makes the other parties wait until another process has replaced the lost party. But once the parties of a double
//     barrier have started their work, no process can replace one, so the lost party counts as having left.
//   - [Shrink] continues without the lost party.
//
// A handle that is lost, or whose barrier is broken, never recovers. Call Leave, and then enter or join again. A broken
// barrier resets itself when all its parties have left or are lost.
//
// # Failure handling
//
//   - A party dies or is cut off from the cluster: it is lost when its lease expires. See "Sessions and trust" in package client.
//   - A party's process restarts before its old lease has expired: the party counts twice until then, even with the same
//     [WithMember]. So a generation can start with too few live parties. Check [Arrival.Members] for a repeated name. A fixed
//     delay before each restart is not enough, because a cluster that returns from an outage gives the old lease a new TTL.
//   - The caller's context ends: the call returns at once, and can be repeated. If the party was joining, it withdraws in the
//     background, and the other parties keep waiting without an error. An interrupted Leave or Fail also completes in the
//     background. [client.Client.Close] waits up to a second for these writes.
//   - A party's work panics: a deferred Leave, Await, Arrive or ArriveAndDeregister acts as Fail, even if the function then
//     recovers. If the panic runs a deferred [Latch.CountDown], or a deferred [Gate.Open] of a gate without a session, that
//     call changes nothing. To report the work as finished in spite of a panic, recover in an inner function, and make the call
//     after that function has returned.
//   - The client or the session is closed: the party's context ends. Close then waits until the party calls Leave or Fail, even
//     if the barrier is broken, but at most for [client.Session.StopTime]. Only after that wait do the other parties see the loss.
//   - An operator calls Reset or revokes a lease: the parties get no time to stop before others continue. Protect their writes
//     with the token or a guarded transaction.
//   - The process that runs the action dies: another party runs the action again, with a larger token. The transactions of the
//     first run fail.
//   - The action fails or panics: all parties get ErrBroken and [ErrAction].
//   - The action hangs: all parties wait. Another party runs the action once the hanging party has left. That party's Leave
//     returns at once, but its key stays until the action has returned, for at most one TTL. After Fail, the limit is the stop time.
//   - A response is lost, or the history is compacted: the caller notices nothing. A party joins once or not at all, even if its
//     request arrives late.
//   - The cluster is unreachable: requests time out, and waits continue until the party's session ends. So in a long outage,
//     even a party that only waits to enter gets [ErrLost].
//   - The session is lost, or the cluster is created again or restored: the parties get [ErrLost]. Waits for a gate or a latch
//     continue, and so does [Phaser.AwaitAdvance]. A gate that no longer exists is open.
//   - The store is full: parties wait for space. [Gate.Hold] and a latch's writes get [client.ErrNoSpace].
//
// # Names and keys
//
// A name must not be empty, end in "/", contain "//", or have "read", "write", "g" or "d" as its last segment. Package
// recipes/names builds a valid name from any text. While a barrier has parties, a caller that uses its name with other settings,
// such as another number of parties, gets [ErrConflict].
//
// A gate is closed while the key "<name>" exists, as with etcd's recipe.Barrier. A barrier stores its state in the key
// "<name>.gen", which is never deleted. A [client.Typed] or a cache over the same prefix would read that key as one of its
// values, so give barriers their own prefix. The keys under "<name>/g/" are deleted when all parties have gone. If the last party
// was lost, the next process to join deletes them. [docs/internals/keys.md] describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each party one request to enter and one to leave. All parties together make three or four
// further requests. Each process has two watches for a barrier, and their number of events does not grow with the number of
// parties. A barrier has at most 4,096 parties.
//
// # Runs that overlap
//
// Give each run of a job its own barrier if the runs can overlap. Suppose that a party of the second run joins before all
// parties of the first run have left. The barrier cannot tell the two runs apart if the first run has completed no generation,
// or loses a party afterwards.
//
// With Shrink, a cyclic barrier needs its full number of parties again once no party of its last generation remains. That holds
// even if a new party has joined by then.
//
// # Rare cases
//
//   - A double barrier starts just as a party gives up, before its withdrawal is stored: if the caller repeats Enter within 2 s,
//     it continues as that party. Otherwise the party is lost.
//   - A caller waits for a broken barrier to reset itself, or for a place that a party with the caller's own session and name
//     occupies: the call logs a warning, and its error names that cause.
//   - A client loses its session, but reconnects before the lease expires: the client keeps a party's key until that party calls
//     Leave or Fail, at most for a TTL. Unless the client is closed, the key stays at least for the stop time. The client's Enter,
//     Join and Register wait until such keys are gone. If a request to join was without a response when the session was
//     lost, those calls wait until the old lease is gone.
//   - The cluster is restored: the snapshot can bring back the key of a party that left long ago. That party then counts until its
//     lease expires.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package barrier
