// Package lease renews and expires leases.
//
// # Overview
//
// A [Lessor] connects the leader's [Clock] to raft and to the other members, with the time and all I/O taken from its
// [Config].
//
// A Clock is plain data. It has no goroutine, lock, timer or source of time: every method that needs the time is
// handed it, so a test or a simulation can run years in a second. It is owned by one goroutine at a time.
//
// Only a leader runs the clock. [Clock.Promote] fills it when a member begins to lead, [Clock.Demote] empties it
// when it stops; in between, [Clock.Grant] and [Clock.Revoke] follow the replicated log and [Clock.Renew] follows the
// clients. [Clock.Due] names the leases that ran out. Nothing expires here: the caller proposes the names through
// the log, the replicated machine deletes the leases, and Revoke is the echo of that.
//
// # State model
//
// A lease is unknown, running or expiring. Due moves it from running to expiring; from there it is not renewed and
// not named again. Revoke makes it unknown; [Clock.Restore] makes it running again, with its old deadline, when the
// entry that was to expire it is known to be dead.
//
// # Cost
//
// Deadlines stand in a timing wheel, but lazily: Renew writes the new deadline into the lease's record and leaves the
// wheel alone. A lease's slot is therefore never later than its deadline; Due moves those that turn out to be early. A
// lease pays for one move per time to live however often it is renewed. A revoked lease leaves its id behind until half
// of the wheel is such leftovers. A promotion costs nothing: the leases are taken over bit by bit afterwards.
//
// # Guarantees
//
// No lease is named before its deadline, which is the time of its grant, promotion or last renewal plus its time to
// live. A deadline never moves backwards, whatever times Renew is handed. Leases that are due together are named in
// no particular order, but equal histories give equal proposals.
package lease
