// Package rpc holds the gRPC services of the etcd v3 API: it validates a
// request, hands it to the member and turns the answer into etcd's terms.
//
// # A request's way
//
// Every handler has the same four steps: refuse what is malformed before
// anything changes (check.go), ask the [Store] (a proposal for a write, a view
// for a read), fill the response header, and translate errors into the status
// codes and texts that etcd's clients compare with (errors.go). The package
// starts no goroutine but those of a stream.
//
// # Reads
//
// A linearizable read asks for a view that contains every write completed
// before the read began; a serializable one takes whatever this member has.
// Both then run on the handler's own goroutine, without a lock.
//
// # Before a handler
//
// A call comes from the gRPC server, on a [Pipe], or from the JSON gateway
// through [Local]. On each way package admission charges it to its caller,
// [Readiness] checks that the member can serve it, and the [Guard] checks the
// caller's permissions. The handlers ask the admission.Budget before they
// build a response, propose a write, or add a watcher or a lease.
package rpc
