// Package contender is what locks, elections, semaphores and owners of shards
// have in common: keys of a session that contend with those of others, from
// before their creation until they are known to be gone.
//
// # Overview
//
// A recipe says in a [Spec] which keys it wants, and what it calls the things
// that can happen. [Take] waits for its turn inside this process, [Try] does not,
// and both give a [Claim], which is good for one acquisition:
//
//	c, err := contender.Take(ctx, contender.Spec{Client: cl, Session: s, Keys: keys, Lost: lost, Released: ErrReleased})
//	if err != nil {
//		return nil, err
//	}
//	err = c.Run(ctx, func(ctx context.Context) error { return c.Queue(ctx, rule) })
//
// [Claim.Run] executes what the recipe does to get what it wants, and undoes all
// of it if that fails or the caller gives up. Inside, [Claim.Queue] creates the
// keys and waits as long as the recipe's [Rule] names somebody to wait for; or the
// recipe builds that itself of [Claim.Create], [Claim.Await], [Claim.Watch]
// and [Claim.Get]. Afterwards the claim is what the recipe's
// handle stands on: [Claim.Token], [Claim.Context], [Claim.Remaining],
// [Claim.Guard], [Claim.Txn],
// [Claim.Rewrite] and [Claim.Release].
//
// The layout of the keys and what their values say is the recipe's. What a
// key below a name is, is the same for all: [Judge].
//
// # Guarantees
//
// The keys of a claim are created in one transaction and so have one create
// revision, the claim's token. While a claim has a key, no other claim of this
// process touches it.
//
// A create of unknown outcome is repeated until the outcome is known, which is
// safe, as the key's name is the session's; keys that are found to exist are
// taken over only if they have the session's lease. A create that arrives when
// everybody has given it up leaves a key that is removed.
//
// The claim's context ends, with the cause that the recipe made, when the session
// ends, when one of the keys is deleted or loses its lease, and when the claim is
// released. Then all keys are deleted: again and again until that is known, or
// the session has ended.
//
// A claim is never lost because no watch is left: it polls its keys then, and
// further claims of the session are refused with client.ErrLimit.
//
// # Goroutines
//
// A claim owns the goroutines of [Claim.Go], and its removal waits for them. Among
// them is one for each key, which watches it once it has existed for a few
// milliseconds. Three more must outlast a caller that gives up, so they belong to the
// session's client, and end with the session at the latest: that of Run, the removal,
// and the sweep of a key whose creation may still arrive.
package contender
