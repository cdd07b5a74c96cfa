// Package pipe sends many requests on one stream of latchkey.v1.Pipe, which costs both sides less than an RPC for each.
//
//	Do -> queue -> sender -> stream -> server
//	 ^                                   |
//	 '------ calls[id] <- receiver <-----'
//
// [Serve] opens the stream and is its receiver. Requests that arrive while a message is being sent form the next message,
// so none waits for a batch to fill. With little traffic the caller is the sender; otherwise a goroutine is.
//
// The invariants:
//
//  1. A request is sent at most once. A pipe never retries, and it takes requests only after the server's first message,
//     from which on gRPC does not repeat a stream.
//  2. [Pipe.Do] reports a request as not sent only if it was never given to the stream, or the server said that it did
//     not serve it. The error that ends the stream says nothing about the requests in flight.
//  3. A caller's context always ends its call: a caller sends only as much as gRPC buffers without blocking.
//  4. The queue and the number of calls are bounded. A pipe declines what exceeds them, and the caller uses an RPC.
//  5. There is at most one sender, the one that set Pipe.sending, so requests reach the stream in the order of their ids.
//  6. No pipe runs through an HTTP proxy. A proxy treats the stream as one request and ends it at its limit for a
//     request's size (1 MiB in nginx) or duration, which would make the writes in flight uncertain.
package pipe
