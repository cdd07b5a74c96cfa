// Package discovery registers the instances of a service, and lets clients follow them and balance requests over them.
//
// An instance stays registered until it closes the registration:
//
//	r, err := discovery.Register(ctx, c, discovery.Instance[Tags]{Service: "mail", Addr: "10.0.0.1:8080"})
//	...
//	err = r.Drain(ctx) // clients stop sending new requests
//	err = r.Close(ctx)
//
// A client picks an instance for each request:
//
//	mail := discovery.NewProvider(c, "mail", discovery.LeastLoaded[Tags]())
//	defer mail.Close()
//	in, done, err := mail.Pick(ctx)
//	...
//	done(send(ctx, in.Addr))
//
// [Watch] yields a [Snapshot] of the service after each change, and [Losses] yields each instance that is lost. [List],
// [Services] and [Drain] are for operators. Package [github.com/latchkey-go/latchkey/recipes/discovery/discoverygrpc]
// is a gRPC resolver.
//
// The guide is https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/discovery.md.
//
// This package is part of the core. Its extras are the strategies of a [Provider]: [RoundRobin], [LeastLoaded],
// [ConsistentHash] and [ZoneFirst]. See [Core and extras].
//
// # Waits and requests
//
// A wait, such as Register, lasts until it succeeds, fails permanently, or its context ends. A request, such as Close,
// gets [client.Config].RequestTimeout if its context has no deadline. Both return as soon as that context ends, and clean up
// in the background. The client's next Register for the same service waits for that cleanup, so it is safe to give up and
// call again at once.
//
// # Guarantees
//
//   - Unique ids: an id belongs to one instance. A second registration, even in the same process, gets
//     [ErrDuplicateID]. An outage can give an id two owners: an instance keeps running after its lease has expired, and
//     learns only when it reconnects that another instance has taken the id.
//   - Registrations: a registration that loses its session or key restores itself with its latest value. It ends only
//     with Close, when another instance takes its id, or when the client or a session given by [WithSession] ends. An
//     instance that dies is reported as lost.
//   - Watchers: each snapshot shows the service at one revision, and a transaction's changes are in one snapshot. Every
//     join, change and loss is reported, also after a reconnect. Revisions go back only if the cluster was re-created
//     or restored. Only that and compaction can hide a change, and then the snapshot is marked Resynced.
//   - Balancing: a [Provider] picks from the instances that are up and not ejected for failing requests, and the
//     built-in strategies divide requests by weight. If there are none, it falls back to ejected, then draining, then
//     recently lost instances. A failure of the cluster therefore does not take down a working service.
//   - Cost of a change: a Provider applies a change without visiting the other instances. A snapshot is a copy of all
//     of them.
//   - Withdrawal: an instance that has withdrawn gets no calls. Watchers report it as lost, but no provider or resolver
//     falls back on it. "Withdrawn instances" below has the limits.
//
// # Failure handling
//
//   - An instance dies or is cut off: watchers see it as lost when its lease expires; see "Sessions and trust" in
//     package client. If it is still alive, it registers again.
//   - Its health check fails, hangs or panics: with [WithHealth], it withdraws until it is healthy again; see [Health].
//   - It panics: a deferred Drain or Close withdraws it in the same way.
//   - Requests to it fail: the provider ejects it for a while, and logs that. If too many fail, such as a whole zone, nine
//     requests in ten go to the instances that do not; see [Ejection].
//   - All instances are lost: providers use them for [KeepLost] (5 minutes), then return [ErrNoInstance]. The gRPC
//     resolver keeps them as long.
//   - A client cannot reach the cluster: it uses the instances that it knows, and calls [OnTrouble] after about 2 s.
//   - The cluster is re-created or restored, or history is compacted: instances register again as needed, and watchers
//     read again.
//   - A response is lost: the conditional write is repeated until its outcome is known. For 30 s after a create without
//     a response, a key that appears late is removed.
//   - A program restarts with the same id before its old lease has expired: Register fails, or waits with [WithWait].
//     The default, a random id, avoids this.
//   - The key is deleted by hand: it is written again. Drain the instance instead.
//   - The store is full: if it has no reserve left (see [docs/capacity.md]), Register and Update get [client.ErrNoSpace],
//     and existing registrations wait for space.
//   - Permission is denied: Watch ends. Registrations, providers and resolvers log the error and retry.
//   - A value does not decode, as with metadata that is not UTF-8: its key is listed in the snapshot's Invalid and reported to OnTrouble.
//
// # Withdrawn instances
//
// Readers learn of a withdrawal, as after a failed health check, from the last value of the instance's key. In these cases
// they do not see that value, so they keep the instance for [KeepLost] like any other lost instance:
//   - The instance cannot write: it is cut off, the store and its reserve are full, or its key has already expired.
//   - The reader was cut off until the value had been compacted.
//   - The reader is an idle gRPC connection that wakes during an outage.
//   - The reader is "latchkey render", which reads only current values.
//
// # Names and keys
//
// A service name must not be empty, end in "/" or contain "//". An id must not be empty or contain "/".
//
// An instance is the leased key "<service>/<id>". Its value is that of etcd's naming/endpoints package with optional
// extra fields, so either side finds the other's instances; [docs/internals/keys.md] describes it. An instance adopts outside edits
// to its value as long as the field "by" is unchanged. Keys with a further "/" belong to another service, although
// etcd's package includes them.
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
// [docs/internals/keys.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/internals/keys.md
package discovery
