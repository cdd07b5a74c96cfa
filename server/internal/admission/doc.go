// Package admission charges clients' calls, streams and connections to the accounts of package fairshare. It decides who pays,
// when a call waits or is refused, and when a stalled client is disconnected.
//
//	gRPC call ----> receive queue -> Call -.
//	pipe request -> PipeCall --------------+-> turn of Work -> response -.
//	JSON request -> Body ----------> Call -'                             +-> queued in gRPC -> written
//	stream -------> Stream, Watchers ------------------------> events ---'         ^
//	                                                                      Budget.Run sweeps
//
// The decisions are pure functions in limits.go, rules.go and stall.go. Sizes below are for the defaults: Config.Bytes is
// 1 GiB, and the largest message 2 MiB. Errors are quoted without the advice at their ends.
// One that begins with "..." follows "etcdserver: too many requests: ".
//
// # Who pays
//
// Without authentication, the account "(all clients)" pays, and may hold all of each cap. With it, a caller with valid
// credentials pays from its user's account, which may hold four fifths of what the other accounts leave. Every other caller
// is anonymous, and pays from the one account "(no login)", which may hold 32 MiB of each kind of memory. With
// Config.Intercepted those callers pay from "(unidentified)" instead, which has a user's limits and is not anonymous.
//
//	kind         cap        charged for                              if it does not fit
//	Calls        1.25 GiB   requests and responses                   wait
//	Events       512 MiB    unwritten messages of streams            wait
//	Work         4,000,000  key visits of writes and long reads      wait
//	Streams      1 GiB      open streams, watchers, calls that wait  refuse at once
//	Watches      1,000,000  watchers, also those of lock waiters     refuse at once
//	Leases       1,000,000  the cluster's leases                     refuse at once
//	Connections  20,000     users' connections                       refuse at once
//
// Calls, Events and Streams are the kinds of memory, and form one pool. The four fifths apply to the whole pool, and that
// share is divided in the ratio of the three caps. So one user's streams lower another user's limit for calls, but an
// account that has filled one kind can still use the others.
//
// A lease that does not fit fails with ResourceExhausted, "latchkey: too many leases".
//
// A lease is charged to the name of the user who granted it. One from before a restore has no owner, and counts only
// toward the cap.
//
// With a small Config.Bytes, the cap of Calls is still five of the largest messages, and "(no login)" may hold eight.
// An account with a small share may use four for calls, regardless of the ratio.
//
// # A unary call
//
//  1. The connection is charged to the first user on it whose share it fits, and is then free for all others. Until then a
//     user's call fails with ResourceExhausted, "latchkey: too many connections", and a watch stream with Unavailable after
//     3 s. Root, logins and the opening of a pipe are not refused. Callers that are not users skip this step: only the
//     limits of package listener apply to their connections.
//  2. An account receives at most 64 requests at once on a connection. Further calls wait in its receive queue.
//  3. The call takes 2 MiB of Calls, because the request's size is unknown, and reads the request.
//  4. Before decoding, it exchanges that for its cost: 16 KiB, four times the request (20 times if that has a name, as a
//     lock's has), and 192 bytes for each nested message. If the latter exceed 128 MiB, it fails with InvalidArgument,
//     "etcdserver: request is too large". If an anonymous call costs more than 1 MiB, the member catches up with the cluster
//     and identifies the caller again. If it is still anonymous, it gets its login error, such as "user name is empty".
//  5. A write, or a read of more than 16,384 visits, takes a turn of Work.
//  6. The response takes twice its size of Calls (JSON: five times) until it is written. If that and the cost of step 4 exceed
//     1 GiB, the call fails at once with ResourceExhausted, "latchkey: response larger than max".
//
// A JSON request costs six times its size in step 4. The work of a write is 64 visits for each operation, one for every
// 2 bytes, and one for each key in its ranges.
//
// A write that may return more than 256 keys takes step 6 before it is proposed. Any other write, and one whose response has
// grown since, gets the memory while it is applied and cannot wait: 128 KiB always, and more if it fits. Otherwise the write
// takes effect and fails with [ErrResponseDropped], whose code is Unknown. An applied write of 1 KiB or more stays charged
// until the checkpoint has it. A call that waits for a lock or an election moves from Calls to Streams.
//
// Each request on a pipe pays from the account of its own token. It skips steps 2 and 3. In step 4 it does not catch up,
// and pays 4 KiB; the 16 KiB are added only if it needs a goroutine.
//
// # Waiting
//
// A wait ends before the call's deadline by a tenth of the time that is left, or by 500 ms if that is less. Without a
// deadline it has no limit. But a request on a pipe waits at most 250 ms in step 4, and a message of a bidirectional stream
// or a [Budget.Subcall] at most 10 s. A unary call then fails with ResourceExhausted:
//
//	steps 2 to 4  "...calls in flight hold the member's memory"
//	step 5        "...earlier writes and range reads are not done"
//	step 6        "...no memory for the response"
//
// A call that waits for memory is charged to Streams meanwhile. If that does not fit, it gets the same error at once, except
// that one small call of each connection may always wait for the pool. A canceled call gets Canceled, which is no refusal.
// A wait also ends early with its error if the call would not fit even after all memory but Streams were returned.
//
// # A stream
//
// An open stream takes 10 KiB of Streams, or fails with Unavailable, "...open streams hold the member's memory". Up to 16
// keep-alive streams of a connection open even if they do not fit, unless they are anonymous. An anonymous bidirectional
// stream takes 2 MiB more, or fails with Unavailable, "...too many streams without a login are open"; an anonymous pipe gets
// that error once the account is half full. A watcher that does not fit is refused in a response with the reason
// "etcdserver: too many requests", and its stream goes on.
//
// A stream also pays for its last request, for each watcher 400 bytes and its keys, and through a proxy about 100 KiB
// more. JSON keep-alive requests of up to about 250 leases count among the 16 streams that always open.
//
// A watch stream builds no more messages while 64 KiB are unwritten. A message that takes more than 16 KiB waits for Events;
// if the wait runs out, the stream ends with the error of a stream that does not fit. A shorter message, or a pipe's, waits at
// most until its own stream's earlier ones are written. An account pays once for a large event that many streams send.
//
// # Stalled clients
//
// A sweep runs each second. An account is blamed for a kind of memory if some account, possibly itself, has waited for that kind
// for a whole sweep without being served, and holds no more of it. A message is old from the third sweep that finds it
// unwritten. A connection with old messages is stalled in each sweep that finds less than 64 KiB sent since its last progress.
//
//  1. Old watch events of a blamed account end their stream, even if the connection is not stalled. After the queued messages
//     the client gets Unavailable, "...the stream was ended because its client does not read it". Without blame, unread
//     events end nothing, however long they stay.
//  2. An old response on a stalled connection ends its stream likewise, or closes the connection if it is a unary call's.
//     This needs blame, or else 30 stalled sweeps and old responses that hold 128 KiB or more.
//  3. The old messages of an ended stream move from Events to Streams, while that stays within three quarters of the
//     account's limit. Those that do not fit, and a pipe's, close the connection if rule 1 or 2 holds for five more sweeps.
//  4. A connection with an unfinished unary request, which for two sweeps completes none and sends less than 64 KiB, is closed
//     if the account is blamed for Calls. Without blame it stays open, but after ten such sweeps the calls in its receive queues
//     are refused. A request is finished with its last byte: no rule covers a client that then does not half-close.
//
// A JSON stream that one of these rules ends is cut off without an error message.
//
// # Invariants
//
//  1. A call that waits for memory holds only Streams, for which nothing waits, and no turn of Work. So waits end.
//  2. A refusal comes before any effect. Only the response to an applied write can be dropped, and its error says so.
//  3. Every hold has one owner, which releases it or hands it on. The last owner of a message's hold is its connection, which
//     releases it when gRPC frees the message, when the garbage collector shows that gRPC has lost it, or when it closes.
//  4. The raft loop, the applier and a pipe's receiver do not wait for the memory or the turn of a call.
//  5. Every refusal is counted and logged by fairshare.Account.Refuse, except that of an anonymous pipe in a half-full account.
//
// # Assumptions about grpc-go
//
// grpc-go does not promise the following. grpc_test.go checks each, and names the code to review when an upgrade changes it.
//
//   - It frees a message's buffers, an empty last one too, in order and only when they are written or the client cancels.
//   - It does not free queued messages when a connection breaks, and loses a message that crosses a reset. A buffer's
//     pool is reachable while its message is queued, and not after that is lost.
//   - It blocks a sender at 64 KiB. The transport stream's WriteStatus wakes the sender, and keeps the queued messages.
//   - The transport stream names its compressors, and a handler can turn off the compression of responses.
//   - A unary handler starts before its request is read. Until it reads, one stream window is buffered.
//   - The codec gets whole messages within the size limit, may wait, and cannot choose the status. It also gets a surplus
//     request of a unary call. A stats handler sees the codec's values before RecvMsg or SendMsg returns.
package admission
