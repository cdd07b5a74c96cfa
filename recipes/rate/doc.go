// Package rate limits how often all processes together do something, for each of any number of keys.
//
//	crm := rate.New(c, "crm", 10, 20) // for each key: 10 a second, in bursts of up to 20
//	if err := crm.Wait(ctx, tenant); err != nil {
//		return err
//	}
//
// In the handler of a job or message, call [Limiter.Allow] instead of Wait, and return its error. If Allow has refused the
// call, the error is a [*LimitedError], which postpones the job without using one of its attempts. The worker can run
// another job meanwhile. Any other error of Allow fails the attempt.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/rate.md.
//
// All of this package is part of Latchkey's core, which gets new features. See [Core and extras].
//
// # Waits and requests
//
// Each call that reaches the cluster is either a wait or a request. A wait, such as [Limiter.Wait], continues through an
// outage. It lasts until it succeeds, it fails permanently, or its context ends. A request, such as [Limiter.Allow], times
// out after [client.Config.RequestTimeout] if its context has no deadline.
//
// # Guarantees
//
//   - Bounded: in any interval of t seconds, the calls for one key get at most burst + rate × t permits in total. That bound
//     counts the calls that both begin and end in the interval.
//   - Stored first: a call has got its permits only if it returns nil. The cluster has then stored that they were taken.
//   - Turns: clients that call Wait take turns, however many callers each client has. A client gets permits even if other
//     clients are closer to the cluster; see "Distant clients".
//   - Precedence: callers of Wait get permits before callers of Allow. If callers of Wait take all permits of a key, so that
//     a client's calls of Allow are refused for a minute, that client logs a warning.
//   - Wrong clocks: a wrong clock blocks no client. Each time that a client's clock jumps forward, a key can grant extra
//     permits: at most one burst, plus the permits that callers of Wait have already taken in advance.
//   - Idle keys: an unused key is deleted from the cluster about 1.1 × burst ÷ rate seconds, plus a few seconds, after it
//     last granted permits. The deletion can be later if callers of Wait have taken permits in advance. If callers have used
//     the key with different rates or bursts, the largest value of burst ÷ rate applies.
//
// # Failure handling
//
//   - A response is lost: the client repeats the write that takes the permits. If the first write was applied and another
//     client has written the key since, the permits that the first write took go unused.
//   - The cluster is unreachable: Allow returns [client.ErrUnavailable] as soon as one request has timed out, even if the
//     deadline of Allow's context is later. Wait logs a warning and keeps waiting.
//   - The store is full: Allow returns [client.ErrNoSpace]. Wait logs a warning and keeps waiting. If a call's context has
//     [client.WithReserve], the call may use the store's reserve, which is extra space above the quota. That leaves less of
//     the reserve for locks, which need it to work on a full store.
//   - A Wait is canceled: no permits are lost unless the call has already reserved them, that is, taken them in advance.
//     Wait reserves its permits when they will be available within one second plus a tenth of the time that it has waited so
//     far. The reserved permits of a canceled call go to the next caller in the same client, or go unused.
//   - A call is canceled after its client has asked other clients to take permits for it (see "Distant clients"): the
//     permits that those clients take may go unused.
//   - A client dies or pauses: no other client has to wait for it. The permits that were taken for it go unused.
//   - You change the rate or the burst: each caller applies its own settings at once. While processes with the old and the
//     new settings both run, as during a deploy, the larger rate and the larger burst limit their total.
//   - The cluster is restored, or a limiter's key is deleted from the cluster: that key can grant one burst of extra
//     permits.
//
// # Distant clients
//
// A client takes permits with a compare-and-swap of the key. So if two clients write at the same time, the one that is
// closer to the cluster wins, and a distant client could lose every time. To prevent that, the distant client stores a
// claim: a request that other clients take permits for it. A client stores a claim when two or more of its writes in a row
// have lost to other clients, and have taken 50 ms in total.
//
// While a key is written frequently, the clients that write it look for claims, the requests for permits that distant
// clients have stored. A client that finds a claim takes the requested permits together with its own, and stores them for
// the distant client to fetch. No client waits for another. The distant client then gets permits about once for every two of
// its round trips to the cluster. Concurrent calls of the distant client share one claim.
//
// Give the calls of a distant client a long enough deadline. Other clients can take permits for such a call only if its
// deadline allows for about five round trips to the cluster, plus the time until the permits are available. For a Wait, the
// permits are available after each other waiting client has got one permit.
//
// When a distant client asks other clients to take permits for an Allow, they take none in advance. They take the permits
// only when the key has enough of them and no caller of Wait needs them. If several distant clients have asked, the one that
// has gone without permits for longest comes first.
//
// In a distant client, Allow does not always refuse at once: it can wait for permits that other clients will soon take for
// it. It waits at most four times as long as its client has spent on writes that lost to other clients, and at most a second
// plus four round trips. So if the rate is below one permit a second, that wait is too short to help, and the first Allow to
// reach the cluster gets each permit. Use Wait for such rates. After two calls were canceled, or an AllowN has waited
// without success, the client shortens the wait of Allow to at most four round trips for the next minute.
//
// The permits that other clients take for a distant client are stored in a separate key. If the distant client never fetches
// them, that separate key is deleted when its lease ends. The lease lasts as long as that of the rate-limited key.
//
// If a client's role permits access only to the rate-limited key itself, and not to the keys that start with that key, the
// client cannot ask other clients to take permits for it. Nor does it take permits for them. After you widen the role,
// restart the client.
//
// A client logs a warning if it has spent three seconds on writes that lost to other clients, without getting a permit.
//
// # Limits and keys
//
// Taking permits needs a write to the cluster, although the concurrent calls of one client for one key share that write. So
// use the limiter for your outgoing calls, not for each incoming request. On etcd, turn on auto-compaction, because each
// write adds to etcd's history.
//
// Allow can refuse a call based on a cached copy of the key that is up to a second old. A refused call normally writes
// nothing. The exception is a client whose writes keep losing to those of other clients, which stores a request for permits;
// see "Distant clients".
//
// If a process whose clock is ahead has written a key, a process that starts later cannot tell for how long that key has
// been idle. The later process does not get the permits that should have accumulated during that idle time. So short-lived
// processes get too few permits until the key is deleted. A client logs a warning if the time stored in a key is more than a
// minute ahead of the client's own clock.
//
// All keys are under "rate/<name>/"; [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package rate
