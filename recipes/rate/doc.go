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
//   - A client dies or pauses during its turn: the key's other callers wait for up to three seconds, the TTL of a lease. A
//     change of the cluster's leader restarts that time. A client that gives up or is closed ends its turn at once.
//   - The rate or the burst is changed: each caller applies its own, at once. During a deploy the larger ones bound the total.
//   - The cluster is restored, or a key is deleted: the key can grant one more burst.
//
// # Distant clients
//
// A grant is a compare-and-swap, so of two simultaneous ones, that of the client closer to the cluster wins. A client that has
// lost twice, and for 50 ms, therefore takes a turn: the others do not write the key for one of its round trips, or for two if
// it must renew a lease. From a round trip of 20 ms, the client then writes once in every two to five round trips, and a closer
// one about ten times a second or more. Its concurrent calls share each write.
//
// Beside one distant client, the others lose no permits if the burst is at least the rate times the length of a turn. The turns
// of several distant clients add up, and can leave half of the rate unused. A key that is written all the time by equally
// distant clients gets about a quarter fewer writes than one such client could make alone.
//
// An Allow that has lost its permit to a faster Allow may wait for the next permit. It waits no longer than its client has
// spent on lost writes since its last grant, and at most a second and ten round trips. So if permits are more than a second
// apart, the first Allow to reach the cluster gets each one. Use Wait there, with time for all waiting clients to get a permit.
//
// Deadlines limit turns:
//
//   - A client whose callers have less than ten round trips left takes a turn only after six losses.
//   - It takes none if they have less than three left, or if a round trip takes a second or more.
//   - A call that has waited for turns for half its time ignores them. So deadlines below four round trips of a distant client
//     can keep permits from that client.
//
// A client whose role covers only the bucket's key neither takes nor respects turns. A client that loses every write for three
// seconds logs a warning.
//
// # Limits and keys
//
// A grant takes a write, which concurrent calls of one client for one key share. So the limiter suits outgoing calls, not
// incoming traffic, and etcd needs auto-compaction. A refusal changes no key, and may rest on a read that is a second old.
//
// After a fast clock has written a key, a new process cannot credit the time for which the key was idle before. So
// short-lived processes get too few permits until the key is deleted. A clock that is a minute ahead is logged.
//
// All keys are under "rate/<name>/"; [docs/internals/keys.md] describes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package rate
