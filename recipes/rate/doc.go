// Package rate limits how often all processes together do something, for each of any number of keys.
//
//	crm := rate.New(c, "crm", 10, 20) // for each key: 10 a second, in bursts of up to 20
//	if err := crm.Wait(ctx, tenant); err != nil {
//		return err
//	}
//
// A handler calls [Limiter.Allow] instead and returns its error, which snoozes the job and frees its slot.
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
//   - Stored first: only a nil error grants permits, and only after the cluster has stored that they were taken.
//   - Turns: waiting clients take turns, however many callers each has. A client gets permits even if others are closer to the
//     cluster; see "Distant clients".
//   - Precedence: waiters come before Allow. If they leave a client's Allow no permit of a key for a minute, it logs a warning.
//   - Wrong clocks: a wrong clock blocks no client. Each jump forward gains at most one burst and the reserved permits, for
//     each key.
//   - Idle keys: a key is deleted burst ÷ rate after its last grant, plus a tenth of that time and a few seconds.
//     Reservations can extend that. A key keeps the longest such time of all settings that it was used with.
//
// # Failure handling
//
//   - A response is lost: the write is sent again. If another client has written meanwhile, the first write's permits are lost.
//   - An outage: Allow returns [client.ErrUnavailable] when a request has timed out, even if its own deadline is later.
//     Wait logs a warning and continues.
//   - The store is full: Allow returns [client.ErrNoSpace]. Wait logs a warning and continues. A call uses the store's
//     reserve, which locks need too, only if its context has [client.WithReserve].
//   - A Wait is canceled: that costs nothing before it has reserved its permits, which it does one second and a tenth of
//     its wait before they are due. Afterwards the client's next caller gets the permits, or they lapse.
//   - A call is canceled after its client has stored a claim: the claimed permits may lapse.
//   - A client dies or pauses: it delays no other client. The permits that it has reserved or claimed lapse.
//   - The rate or the burst is changed: each caller applies its own, at once. During a deploy the larger ones bound the total.
//   - The cluster is restored, or a key is deleted: the key can grant one more burst.
//
// # Distant clients
//
// Taking permits is a compare-and-swap, so of two simultaneous writes, that of the client closer to the cluster wins. A client
// that has lost twice, and for 50 ms, therefore stores a claim. A client that finds the key busy takes the claimed permits
// with its own, and stores them for that client. No client waits for another. The distant client then gets permits about
// once in two of its round trips, and its concurrent calls share each claim.
//
// A claim of Allow reserves nothing. It gets its permits when the bucket has them and no waiter takes them, unless they go to a
// client that has gone without permits for longer. The call waits for them if they are due within four times the time that
// its client has spent on lost writes, and within a second and four round trips. So if permits are more than a second apart,
// the first Allow to reach the cluster gets each one. Use Wait there. After two calls were canceled, or an AllowN has waited
// in vain, the client omits that second for a minute.
//
// A claim helps a call whose deadline covers about five round trips and the time until its permits are due. A Wait's permits
// are due after one for each other waiting client. A grant that its client never fetches stays until its lease ends, which
// is as long as the bucket's.
//
// A client whose role covers only the bucket's key neither stores nor fulfills claims until it is restarted. A client that has
// spent three seconds on lost writes without getting a permit logs a warning.
//
// # Limits and keys
//
// A grant takes a write, which concurrent calls of one client for one key share. So the limiter suits outgoing calls, not
// incoming traffic, and etcd needs auto-compaction. A refusal may rest on a read that is a second old. It changes no
// key, except that a client that keeps losing writes its claim.
//
// After a fast clock has written a key, a new process cannot credit the time for which the key was idle before. So
// short-lived processes get too few permits until the key is deleted. A clock that is a minute ahead is logged.
//
// All keys are under "rate/<name>/"; [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package rate
