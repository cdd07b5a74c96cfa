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
//   - [Gate] blocks all waiters until it is opened, and has one holder.
//   - [Double] makes a fixed number of parties start and finish together.
//   - [Cyclic] makes the same parties meet after each round, and can run an action between rounds ([WithAction]).
//   - [Phaser] also has rounds, but its parties can come and go.
//   - [Latch] opens when a number of distinct ids have been counted.
//
// Double barriers, cyclic barriers and phasers have parties, and one process can run several parties. Some names and error
// texts, such as [WithMember], call a party a member. A double or cyclic barrier has one slot for each party that it needs,
// and a party takes a slot when it joins. If a caller's context ends while it waits to join, its party withdraws: the
// client removes the party from the barrier, and the other parties keep waiting.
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
//   - All parties: a generation (one round) of a double or cyclic barrier completes only when exactly the required number
//     of parties are present at the same time. With the policy [Shrink], a generation does not wait for lost parties, so it
//     can complete with fewer. Callers beyond the required number wait for the next generation, and get [ErrFull] if their
//     context ends first.
//   - Live parties: a double barrier starts only when every listed party has responded to a roll call, after the last of them has
//     joined. So a party that has restarted counts once, and the barrier does not start with a party after its Enter has
//     returned an error. This holds under every [LossPolicy]. The other kinds count arrivals, which report finished work, and
//     call no roll.
//   - One holder: while the client that has closed a gate lives, another client's Hold returns [ErrHeld]. A former holder's
//     Open changes nothing meanwhile. Any client that has never held the gate can open it.
//   - One list: all parties see the same list of parties ([Arrival.Members]), in the order of their arrival. One party
//     writes that list, in a transaction that fails if a listed party has left in the meantime. With more than 100 parties,
//     the transaction can miss that a party has died just then, so the list can include that party. The other parties
//     detect the loss right after they get the list.
//   - Separate generations: a fast party that comes back for the next round is not counted in the previous round. Keys that
//     are left over from one round cannot make the next round complete.
//   - Separate runs: a program can use the same barrier name each time that it runs. Parties that left the barrier or were
//     lost in an earlier run do not affect a later run. A run is over when all its parties are gone. See "Runs that
//     overlap".
//   - Lost parties: if a party is lost, for example because its process dies, the other parties always detect that. Even
//     parties that never saw the lost party detect its loss, because the store counts how many parties have joined.
//   - Actions and arrivals: a cyclic barrier's action ([WithAction]) runs after all parties have arrived, and before any
//     party continues. The action normally runs once in each round. If the party that runs the action is lost or leaves,
//     another party runs it again. A party's arrival counts once, even if you repeat a call that has timed out. For that
//     reason, a repeated Enter, Join or Register first waits until the client has cleaned up after the earlier call. A
//     round that was broken or reset is never reported as completed.
//   - Tokens: [Arrival.Token] is a fencing token. It is the same for all parties of a round, and larger than the token of
//     every earlier round.
//   - Latches: a latch counts an id once, however often that id is reported. The transaction that stores the last count also
//     opens the latch. Counts outlive the processes that made them. A latch that is deleted and created again starts
//     without counts.
//   - Failed parties: a party that calls Fail breaks its barrier under every [LossPolicy], and the other parties get
//     [ErrBroken] with the reason. Canceling a call that waits to join does not break the barrier: the client removes that
//     party. If it cannot reach the cluster before its session ends or its process exits, the party is lost.
//     In a double barrier, Leave first records that the party has finished, and then waits for the others. If the
//     party dies during that wait, the barrier does not break.
//
// # When a party is lost
//
// A party is lost when its session ends or its key is deleted. The party's context then ends with a [*LostError], and
// its calls return that error. The barrier's [LossPolicy] decides what happens to the other parties, whether they are
// entering, working or leaving:
//
//   - [Break] ends the current round, and the other parties get [ErrBroken]. It is the default, except for a phaser. A double
//     barrier that has been full and has not started yet waits for a replacement instead.
//   - [Wait] makes the other parties wait until another process has replaced the lost party. In a double barrier, a party
//     can be replaced only until all parties have entered. If a party is lost after that, the others continue as if it had
//     called Leave.
//   - [Shrink] continues without the lost party.
//
// A party's handle stays unusable once the party is lost or its barrier is broken. To take part again, call Leave, and then
// enter or join again. A broken barrier resets itself when all its parties have left or are lost.
//
// # Failure handling
//
//   - A party dies or is cut off from the cluster: it is lost when its lease expires. See "Sessions and trust" in package client.
//   - A party's process restarts and joins again before its old lease has expired: the old party keeps its slot until then. A
//     double barrier waits, because that party does not respond. In a cyclic barrier or phaser, its last arrival stands.
//   - The caller's context ends: the call returns, and can be repeated. If the party was joining, the call first waits up to
//     half a second for its removal, and the other parties keep waiting without an error. That removal continues in the
//     background, and so does an interrupted Leave or Fail. [client.Client.Close] waits up to a second for these writes.
//   - A party's work panics: a deferred Leave, Await, Arrive or ArriveAndDeregister acts as Fail, even if the function then
//     recovers. If you defer [Latch.CountDown] directly, as in "defer l.CountDown(ctx, id)", it detects the panic and does
//     not count the id. Likewise, a directly deferred [Gate.Open] leaves the gate closed, if the gate has no [WithSession].
//     Neither call detects the panic from inside a deferred function of your own. To report the work as finished in spite
//     of a panic, run the work in a separate function that recovers. Call Leave, CountDown or the like after that function
//     has returned.
//   - The client or the session is closed: the party's context ends. Close then waits until the party calls Leave or Fail,
//     but at most for [client.Session.StopTime]. Close waits even if the barrier is broken. The other parties see the party
//     as lost only after that wait.
//   - An operator calls Reset or revokes a lease: the affected parties get no time to stop their work before other parties
//     continue. Protect the parties' writes with the fencing token ([Arrival.Token]) or a guarded transaction.
//   - The process that runs a cyclic barrier's action dies: another party runs the action again, with a larger fencing
//     token. If the first execution of the action still sends a transaction with [Trip.Txn] or [Trip.Guard], that
//     transaction fails.
//   - A cyclic barrier's action fails or panics: all parties get an error that matches both ErrBroken and [ErrAction].
//   - A cyclic barrier's action hangs: all parties wait. If the party whose action hangs calls Leave, that call returns at
//     once. The party stays in the barrier until its action returns or one session TTL has passed, and another party then
//     runs the action again. After Fail, the party whose action hangs stays in the barrier for at most
//     [client.Session.StopTime].
//   - A response is lost, or the cluster compacts its history: the caller notices nothing. A party joins once or not at all,
//     even if its request arrives late.
//   - The cluster is unreachable: requests time out, and waits continue until the party's session is lost. By default, a
//     session is lost 8 s after its last renewal. The party then gets [ErrLost], even if it was only waiting to enter.
//   - The session is lost, or the cluster is re-created or restored: the parties get [ErrLost]. Waits for a gate or a latch
//     continue, and so does [Phaser.AwaitAdvance]. If the lost session or the new cluster leaves a gate without its key,
//     that gate is open, and its waiters proceed.
//   - The store is full: parties wait for space. [Gate.Hold] and the calls that write to a latch return [client.ErrNoSpace].
//
// # Names and keys
//
// A name must not be empty, end in "/", contain "//", or have "read", "write", "g" or "d" as its last segment. Package
// recipes/names builds a valid name from any text. While a barrier has parties, a caller that uses its name with other settings,
// such as another number of parties, gets [ErrConflict].
//
// A gate is closed while the key "<name>" exists, as with etcd's recipe.Barrier. A barrier stores its state in the key
// "<name>.gen", which is never deleted. A barrier also has keys under "<name>/g/", which are deleted when all parties have
// gone. If the last party was lost instead of leaving, the next process to join deletes those keys. A [client.Typed] or a
// cache skips all these keys. [docs/internals/keys.md] describes the keys and values.
//
// # Costs
//
// A round of a double barrier costs each party two requests to enter and one to leave. In addition, the round costs about ten
// requests in total, not for each party. Each process has two watches for a barrier. However many parties there are, those
// watches get up to four events for each round of a double barrier (three for entering, one for leaving), and one event for
// each round of the other kinds. Except in a phaser, one of those events has the names of all parties. Each process also gets
// an event for each party that leaves. So the traffic of a barrier grows with the parties times the processes. A barrier has at most 4,096 parties.
//
// # Runs that overlap
//
// Give each run of a job its own barrier if the runs can overlap. With a shared barrier, a party of the second run can join
// before all parties of the first run have left. The barrier then treats both runs as one if the first run has completed no
// round, or if the first run loses a party after the new party has joined. As a result, a party that is lost in the first
// run can count as a loss in the second run.
//
// With the policy [Shrink], a cyclic barrier needs fewer parties after some have left or were lost. That lower number
// applies only while at least one party of the last completed round is still in the barrier. Once all parties of that round
// are gone, the next round needs the full number again, even if a new party had joined before they left.
//
// # Rare cases
//
//   - A caller of [Double.Enter] gives up between its response to the roll call and the start: Enter succeeds if the barrier
//     starts before the party has withdrawn. If the cluster is unreachable, Enter waits for that outcome until its session
//     ends, or for RequestTimeout plus the roll call's window, which is usually a second. It then returns
//     [client.ErrUncertain]. If the barrier has started, the party counts as lost, unless Enter is called again before it has
//     been removed.
//   - A caller cannot join yet, because the barrier is still broken: the call waits, and logs a warning. The call does the
//     same if the barrier is full, and one of its parties has the caller's own session and [WithMember] name. If the call
//     then fails, its error says what it was waiting for.
//   - A client loses its session, but reconnects before the lease expires: each of the client's parties keeps its key in
//     the barrier until it calls Leave or Fail, but at most for one session TTL. A party gets at least
//     [client.Session.StopTime] to call Leave or Fail, unless you close the client. The client's new calls of Enter, Join
//     and Register wait until the old parties' keys are gone. If a request to join was still in flight when the session was
//     lost, that request could yet create a key. In that case, the new calls wait until the old lease is gone.
//   - The cluster is restored: the snapshot can bring back the key of a party that left long ago. The barrier then counts
//     that party as present until its lease expires.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package barrier
