// Package watchmux runs many watches on one stream, and resumes them on another when that stream ends.
//
//	Add, Remove -> pending, cancels -> send loop -> Stream.Send
//	Take        <- a queue per watch <- receiver <- Stream.Recv
//
// While there are watches, one goroutine picks a member, opens a stream and sends requests, and a second one receives.
// One mutex protects the [Mux] and all its watches. A watch is in one of three states:
//
//	detached --create request--> creating --response--> attached
//	    ^----------------------------'---------------------'  removed, queue full, or the stream has ended
//
// The invariants:
//
//  1. Every event before a watch's next revision has been queued, and no later one has. A watch resumes at that revision
//     and drops older events, so its consumer gets each event once and in order.
//  2. A response reaches a watch only through the id with which the server confirmed it. Until the server has echoed a
//     requested id, only one create request is outstanding: etcd's gRPC proxy assigns ids of its own and responds out
//     of order.
//  3. A response to a progress request advances watches only if the server is known to send it after the events that it
//     covers; see reliableProgress. It advances only those that the server is known to have had when it made the
//     response; see coverage.go. A server that assigns its own ids gets no progress requests.
//  4. Neither goroutine waits for a consumer. A watch whose queue is full is detached, and attached again once its
//     consumer has emptied the queue.
//  5. A watch ends with one error, which its consumer gets after everything that was queued.
//  6. No method of [Cluster], [Member] or [Stream] is called with the mutex held, so they may call the Mux.
package watchmux
