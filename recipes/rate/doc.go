// Package rate limits how often all processes together do something, for each of any number of keys.
//
//	crm := rate.New(c, "crm", 10, 20) // for each key: 10 a second, in bursts of up to 20
//	if err := crm.Wait(ctx, tenant); err != nil {
//		return err
//	}
//
// In the handler of a job or message, call [Limiter.Allow] instead, and return its error. That error postpones the job without
// using an attempt, so the worker can run another job meanwhile.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/rate.md.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as [Limiter.Wait], lasts until it succeeds, fails permanently, or its context ends, also through an outage.
// A request, such as [Limiter.Allow], gets [client.Config.RequestTimeout] if its context has no deadline.
//
// # Guarantees
//
//   - Bounded: the calls for one key that begin and end within a time t get at most burst + rate × t permits.
//   - Stored first: a call has got its permits only if it returns nil. The cluster has then stored that they were taken.
//   - Turns: clients that call Wait take turns, however many callers each client has. A client gets permits even if other clients
//     are closer to the cluster; see "Distant clients".
//   - Precedence: callers of Wait get permits before callers of Allow. A client logs a warning if, for that reason, its Allow
//     gets no permit of a key for a minute.
//   - Wrong clocks: a wrong clock blocks no client. Each time that a clock jumps forward, a key can grant extra permits: at
//     most one burst, plus the permits that waiting callers have reserved.
//   - Idle keys: an unused key is deleted once its burst has refilled, which takes burst ÷ rate seconds. The deletion follows a
//     tenth of that time and a few seconds later, and later still if permits are reserved. If callers have used a key with
//     different rates or bursts, the longest of their refill times applies.
//
// # Failure handling
//
//   - A response is lost: the write is sent again. If another client has written the key meanwhile, the permits that the first
//     write has taken go unused.
//   - The cluster is unreachable: Allow returns [client.ErrUnavailable] when one request has timed out, even if its own deadline
//     is later. Wait logs a warning and keeps waiting.
//   - The store is full: Allow returns [client.ErrNoSpace]. Wait logs a warning and keeps waiting. A call may use the store's
//     reserve only if its context has [client.WithReserve]. Locks need that reserve too.
//   - A Wait is canceled: no permits are lost unless the call has already reserved them. Wait reserves its permits shortly
//     before they are due: one second earlier, plus a tenth of its waiting time. Reserved permits go to the next caller in the
//     same client, or go unused.
//   - A call is canceled while other clients take permits for it (see "Distant clients"): those permits may go unused.
//   - A client dies or pauses: no other client has to wait for it. The permits that were taken for it go unused.
//   - You change the rate or the burst: each caller applies its own settings at once. While a deploy runs both settings, the
//     larger rate and the larger burst bound the total.
//   - The cluster is restored, or a key is deleted: the key can grant one more burst.
//
// # Distant clients
//
// A client takes permits with a compare-and-swap of the key. So if two clients write at the same time, the one that is closer to
// the cluster wins, and a distant client could lose every time. To prevent that, a client stores a claim, which asks the other
// clients to take permits for it. It does so when it has lost two writes in a row, and has spent 50 ms on them.
//
// A client that finds a key busy takes the claimed permits together with its own, and stores them for the distant client. No
// client waits for another. The distant client then gets permits about once in two of its round trips to the cluster. Its
// concurrent calls share one claim.
//
// A claim can help only a call whose deadline covers about five round trips, plus the time until its permits are due. The permits
// of a Wait are due after each other waiting client has got one.
//
// A claim of Allow reserves no permits. It is fulfilled when the key has enough permits and no caller of Wait needs them. If
// several clients have claims, the client that has gone without permits for longest comes first.
//
// An Allow with a claim may wait for permits that are due soon. It waits at most four times as long as its client has spent on
// lost writes, and at most a second plus four round trips. So if a key's permits are more than a second apart, claims do not
// help Allow: the first call to reach the cluster gets each permit. Use Wait for such rates. If two waiting calls were canceled,
// or an AllowN has waited without success, the client waits at most four round trips during the next minute.
//
// If a client never fetches the permits that were stored for it, their key stays until its lease ends. That lease lasts as long
// as the lease of the rate's key.
//
// A client cannot use claims if its role permits only the rate's own key, and not the keys beside it. After you widen the role,
// restart the client. A client that has spent three seconds on lost writes without getting a permit logs a warning.
//
// # Limits and keys
//
// Taking permits needs a write, although the concurrent calls of one client for one key share that write. So use the limiter for
// your outgoing calls, not for each incoming request. On etcd, turn on auto-compaction.
//
// Allow may refuse a call based on a copy of the key that is up to a second old. A refused call writes nothing, except that a
// client that keeps losing writes stores its claim.
//
// If a process whose clock is ahead has written a key, a process that starts later cannot tell for how long that key has been
// idle. It gets no permits for that idle time. So short-lived processes get too few permits until the key is deleted. A clock that is
// a minute ahead is logged.
//
// All keys are under "rate/<name>/"; [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package rate
