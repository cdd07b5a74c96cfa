// Package barrier makes processes wait for each other. Each caller that has joined a barrier is called a party.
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
// Double barriers, cyclic barriers and phasers have parties, and one process can run several parties. Some names and error
// texts, such as [WithMember], call a party a member. A double or cyclic barrier has one slot for each party that it needs,
// and a party takes a slot when it joins. If a caller gives up while it waits to join, its party withdraws: it removes
// itself from the barrier without disturbing the others.
//
// One round of a double or cyclic barrier is called a generation, and one round of a phaser a phase.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/barrier.md.
//
// [Gate] and [Double] are part of Latchkey's core, which gets new features. [Cyclic], [Phaser], [Latch] and the policies
// [Shrink] and [Wait] are extras, which stay compatible but are not extended. See [Core and extras].
//
// # Waits and requests
//
// Each call that reaches the cluster is either a wait or a request. A wait, such as [Double.Enter], continues through an
// outage. It lasts until it succeeds, it fails permanently, its context ends, or the party's session ends. A request, such
// as [Gate.Open], times out after [client.Config].RequestTimeout if its context has no deadline.
//
// # Guarantees
//
//   - All parties: a generation (one round) of a double or cyclic barrier completes only when exactly the required number of
//     parties are present at the same time. With the policy [Shrink], the parties that have not been lost are enough.
//     Callers beyond the required number wait for the next generation, and get [ErrFull] if their context ends first.
//   - One list: all parties see the same list of parties ([Arrival.Members]), in the order of their arrival. One party
//     writes that list, in a transaction that fails if a listed party has left in the meantime. With more than 100 parties,
//     the list can include a party that dies while the list is being written. The other parties learn of that loss right
//     afterwards.
//   - Separate generations: a fast party that comes back for the next round is not counted in the previous round. Keys that
//     are left over from one round cannot make the next round complete.
//   - Separate runs: if a job uses the same barrier each time that it runs, the parties that left an earlier run do not
//     count for a later run. A run is over when all its parties are gone. See "Runs that overlap".
//   - Lost parties: if a party is lost, for example because its process dies, the other parties always detect that. Even
//     parties that never saw the lost party detect its loss, because the store counts how many parties have joined.
//   - Actions and arrivals: a cyclic barrier's action ([WithAction]) runs after all parties have arrived, and before any
//     party continues. The action runs once in each round, unless the party that runs it is lost or leaves. A party's
//     arrival counts once, even if you repeat a call that has timed out. To ensure that, Enter, Join and Register first wait
//     until this client has undone its earlier attempts to join the barrier. A round that was broken or reset is never
//     reported as completed.
//   - Tokens: [Arrival.Token] is a fencing token. It is the same for all parties of a round, and larger than the token of
//     every earlier round.
//   - Latches: a latch counts an id once, however often that id is reported. The transaction that stores the last count also
//     opens the latch. Counts outlive the processes that made them. A latch that is deleted and created again starts
//     without counts.
//   - Failed parties: a party that calls Fail breaks its barrier under every [LossPolicy], and the other parties get
//     [ErrBroken] with the reason. A party that gives up while it waits to join does not break the barrier, provided that
//     its client removes it from the barrier before the round starts; see "Rare cases". A party of a double barrier can also
//     die without breaking the barrier, once its Leave has recorded the end of its work.
//
// # When a party is lost
//
// A party is lost when its session ends or its key is deleted. The party's context then ends with a [*LostError], and
// its calls return that error. The barrier's [LossPolicy] decides what happens to the other parties, whether they are
// entering, working or leaving:
//
//   - [Break] ends the current round, and the other parties get [ErrBroken]. It is the default, except for a phaser.
//   - [Wait] makes the other parties wait until another process has replaced the lost party. But once the parties of a double
//     barrier have started their work, no process can replace one, so the lost party counts as having left.
//   - [Shrink] continues without the lost party.
//
// A party's handle stays unusable once the party is lost or its barrier is broken. To take part again, call Leave, and then
// enter or join again. A broken barrier resets itself when all its parties have left or are lost.
//
// # Failure handling
//
//   - A party dies or is cut off from the cluster: it is lost when its lease expires. See "Sessions and trust" in package client.
//   - A party's process restarts and joins again before its old lease has expired: the barrier counts both the old and the
//     new party until that lease expires, even if they have the same [WithMember]. So a round can start with too few live
//     parties. To detect that, check [Arrival.Members] for a repeated name. A fixed delay before each restart does not
//     prevent the double count, because a cluster that returns from an outage gives the old lease a new TTL.
//   - The caller's context ends: the call returns at once, and can be repeated. If the party was joining, the client removes
//     it from the barrier in the background, and the other parties keep waiting without an error. An interrupted Leave or
//     Fail also completes in the background. [client.Client.Close] waits up to a second for these background writes.
//   - A party's work panics: a deferred Leave, Await, Arrive or ArriveAndDeregister acts as Fail, even if the function then
//     recovers. During a panic, [Latch.CountDown] changes nothing if it is deferred directly, as in "defer l.CountDown(ctx,
//     id)", rather than called by a deferred function. The same holds for [Gate.Open] on a gate without [WithSession]. To
//     report the work as finished in spite of a panic, recover in an inner function, and make the call after that function
//     has returned.
//   - The client or the session is closed: the party's context ends. Close then waits until the party calls Leave or Fail,
//     but at most for [client.Session.StopTime]. Close waits even if the barrier is broken. The other parties see the party
//     as lost only after that wait.
//   - An operator calls Reset or revokes a lease: the affected parties get no time to stop their work before other parties
//     continue. Protect the parties' writes with the fencing token ([Arrival.Token]) or a guarded transaction.
//   - The process that runs a cyclic barrier's action dies: another party runs the action again, with a larger fencing
//     token. Transactions of the first run that use [Trip.Txn] or [Trip.Guard] then fail.
//   - A cyclic barrier's action fails or panics: all parties get an error that matches both ErrBroken and [ErrAction].
//   - A cyclic barrier's action hangs: all parties wait. If the party that runs the action leaves, another party runs the
//     action again. The first party's Leave returns at once, but that party stays in the barrier until its action has
//     returned, for at most one session TTL. If it calls Fail instead of Leave, it stays at most for
//     [client.Session.StopTime].
//   - A response is lost, or the cluster compacts its history: the caller notices nothing. A party joins once or not at all,
//     even if its request arrives late.
//   - The cluster is unreachable: requests time out, and waits continue until the party's session is lost. By default, a
//     session is lost 8 s after its last renewal. The party then gets [ErrLost], even if it was only waiting to enter.
//   - The session is lost, or the cluster is re-created or restored: the parties get [ErrLost]. Waits for a gate or a latch
//     continue, and so does [Phaser.AwaitAdvance]. If a gate's key no longer exists afterwards, the gate is open.
//   - The store is full: parties wait for space. [Gate.Hold] and the calls that write to a latch return [client.ErrNoSpace].
//
// # Names and keys
//
// A name must not be empty, end in "/", contain "//", or have "read", "write", "g" or "d" as its last segment. Package
// recipes/names builds a valid name from any text. While a barrier has parties, a caller that uses its name with other settings,
// such as another number of parties, gets [ErrConflict].
//
// A gate is closed while the key "<name>" exists, as with etcd's recipe.Barrier. A barrier stores its state in the key
// "<name>.gen", which is never deleted. A [client.Typed] or a cache over the same prefix would read that key as one of its
// values, so give barriers their own prefix. A barrier also has keys under "<name>/g/", which are deleted when all parties
// have gone. If the last party was lost instead of leaving, the next process to join deletes those keys.
// [docs/internals/keys.md] describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each party one request to enter and one to leave. All parties together make three or
// four further requests. Each process has two watches for a barrier. Those watches get one event for each phase, however
// many parties there are. A round of a double barrier has two phases, entering and leaving, and any other round has one. A
// barrier has at most 4,096 parties.
//
// # Runs that overlap
//
// Give each run of a job its own barrier if the runs can overlap. With a shared barrier, a party of the second run can join
// before all parties of the first run have left. In two cases, the barrier then cannot tell the runs apart: if the first run
// has completed no round, or if the first run loses a party after the new party has joined.
//
// With the policy [Shrink], a cyclic barrier continues with fewer parties only while some party of its last round remains.
// Once all of those parties are gone, the barrier needs its full number of parties again, even if a new party has joined by
// then.
//
// # Rare cases
//
//   - A caller of [Double.Enter] gives up, but the round starts before the client has removed the caller's party from the
//     barrier: the round includes that party. If the caller repeats Enter within 2 s, the new call returns that party's
//     handle. Otherwise the party counts as lost, and the barrier's [LossPolicy] applies.
//   - A caller cannot join yet, because the barrier is broken, or because the slot that it needs is held by a party with the
//     caller's own session and [WithMember] name: the call waits, and logs a warning. If the call then fails, its error says
//     what it was waiting for.
//   - A client loses its session, but reconnects before the lease expires: each of the client's parties keeps its key in the
//     barrier until it calls Leave or Fail, but at most for one session TTL. Unless the client is closed, a party has at
//     least [client.Session.StopTime] to make that call. The client's new calls of Enter, Join and Register wait until those
//     keys are gone. If a request to join had got no response when the session was lost, the new calls wait until the old
//     lease is gone.
//   - The cluster is restored: the snapshot can bring back the key of a party that left long ago. The barrier then counts
//     that party as present until its lease expires.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package barrier
