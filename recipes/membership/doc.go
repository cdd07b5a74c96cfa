// Package membership tells a group of processes who belongs to it, and assigns each of a set of items to one member at
// a time.
//
//	m, err := membership.Join(ctx, c, "workers", hostname, Tags{Rack: 7}, membership.WithRetry())
//	...
//	defer m.Leave(ctx)
//	err = membership.NewPartitioner(m, []string{"shard-0", "shard-1", "shard-2"}).
//		Run(ctx, func(ctx context.Context, s *membership.Share) error {
//			return serve(ctx, s.Item(), s.Token()) // until ctx ends
//		})
//
// [Members] yields a [View] of the group after each change.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/extras.md#partitioning.
//
// This package is an extra. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as Join, lasts until it succeeds, fails permanently, or its context ends. A request, such as Leave,
// gets [client.Config].RequestTimeout if its context has no deadline. Both return as soon as that context ends, and clean up
// in the background. The client's next Join of the same group waits for that cleanup, so it is safe to give up and
// call again at once.
//
// # Guarantees
//
//   - Unique ids: an id belongs to one member. A second Join gets [ErrDuplicateID]. A membership that loses its session
//     or key restores itself. An outage can give an id two owners: a member keeps running after its lease has expired,
//     and learns only when it reconnects that another member has taken the id.
//   - Watchers: each view shows the group at one revision, and each revision that changes it has its own view.
//     Revisions go back only if the cluster was re-created or restored. Only that and compaction can hide a change, and
//     then the view is marked Resynced.
//   - Default assignment: items are assigned by rendezvous hashing of member ids and item names. All members therefore
//     agree without coordination, and a member that joins or leaves moves only the items that it gains or held.
//   - Even assignment: with [WithEvenAssignment] on all members, the numbers of items of members with the same list
//     differ by at most one. Items that only some members list are divided evenly among those. Every item is also
//     served while only some members have the option. If a member runs several partitioners, their items count together.
//   - Moving items: each item is a lock. When it moves, the old member's function returns, then the lock is released,
//     and only then does the new member start.
//   - Fencing: two functions serve an item at once only if a process was paused beyond its lease. For that case each
//     [Share] has a fencing token, and a transaction that commits only while it is held.
//
// # Failure handling
//
//   - A member dies or is cut off: its items move when its lease expires; see "Sessions and trust" in package client.
//     If it is still alive, its functions' contexts end before that, and it joins again.
//   - There is a long outage, or the cluster is re-created or restored: [Partitioner.Run] continues, and acquires its
//     items when it can.
//   - The store is full: if it has no reserve left (see [docs/capacity.md]), Join and Update get [client.ErrNoSpace], and
//     Run waits for space.
//   - Run is stopped: the member withdraws at once, and each item moves when its function has returned.
//   - A function ignores its context: it keeps its item while it runs and the session lives, and is logged after one TTL.
//   - The client is closed: the functions' contexts end, and the items move when the functions have returned and the
//     member has left, or has had its stop time.
//   - A function returns nil: the item stays with the member, idle.
//   - A function returns a transient error of the client: its item is released and acquired again after a pause.
//   - A function fails otherwise, or panics: with [WithRetry] the same, and OnTrouble gets the error. Without it, Run
//     releases all items and returns the error.
//   - Members have different items, as during a deploy: all items are served, and [OnTrouble] gets [ErrItemsDiffer].
//   - Only some members have WithEvenAssignment: all use the default assignment, and OnTrouble gets [ErrModesDiffer].
//   - A member's metadata has another type: Members lists it in Invalid. Assignment is unaffected.
//   - A share's key is deleted: the share is lost and acquired again.
//
// Lost responses and restarts are handled as in package [github.com/latchkey-go/latchkey/recipes/discovery].
//
// # Names and keys
//
// A group name must not be empty, end in "/" or contain "//". An id or an item must not be empty or contain "/". A
// partitioner has at most 1,024 items. They must be UTF-8, and differ from those of the member's other partitioners.
//
// A member is the leased key "<group>/<id>", and an item is the lock "<group>.shares/<item>". [docs/internals/keys.md] describes
// the values.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package membership
