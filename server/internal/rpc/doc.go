// Package rpc holds the gRPC services of the etcd v3 API: it validates a
// request, hands it to the member and turns the answer into etcd's terms.
//
// # A request's way
//
// Every handler has the same four steps: refuse what is malformed before
// anything changes (check.go), ask the [Store] (a proposal for a write, a view
// for a read), fill the response header, and translate errors into the status
// codes and texts that etcd's clients compare with (errors.go). The package
// holds no state but the Budget, and starts no goroutine but those of a stream.
//
// # Reads
//
// A linearizable read asks for a view that contains every write completed
// before the read began; a serializable one takes whatever this member has.
// Both then run on the handler's own goroutine, without a lock.
//
// # Admission control
//
// Whatever a client makes the member hold or do is charged by the [Budget] to an account of package admit: its user's, that
// of all clients while there are no users, or that of the callers that need a login and have none.
//
//	unary call   entrance ──► Calls: room, then request ──► Work ──► Calls: response ──► written (sent.go)
//	                                     └─ of a write, until the checkpoint has it (unsaved.go)
//	stream       Streams: itself, its watchers and its last request; Events: its unwritten messages
//	lock waiter  Streams, once it waits
//	connection   Connections, from its first login or call of a user (connections.go)
//
// The codec measures a request before it decodes it (decodedsize.go). call.go, callstream.go, pipecall.go and gateway.go
// charge the four ways in, and sweep.go takes memory back from clients that stall. Invariants:
//
//  1. A call that waits for memory holds only Streams (wait.go), and no turn of work, so waits end.
//  2. A refusal comes before any effect. Only the response to an applied write can be dropped, and its error says so.
//  3. Every hold has one owner, which releases it or hands it on. The last owner of a message's is its connection.
//  4. The raft loop, the applier and the start of a pipe's request do not wait for the pool.
package rpc
