// Package listener takes clients' connections and hands them to grpc-go or to net/http.
//
//	net.Listener
//	  Gate     limits connections, in all and per host; does TLS handshakes within a deadline
//	  Server   waits for a connection's first request, however late it comes, to choose its server
//	    grpc.Server   HTTP/2 from a gRPC library, which sends nothing else
//	    http.Server   all others; a relay forwards their gRPC calls to grpc.Server within the process
//
// net/http is right for every connection, and grpc-go is faster. A connection therefore goes to grpc-go only if its first
// request is gRPC and its SETTINGS are not those of a proxy or a general HTTP client: see sniffer. Every call reaches
// grpc-go's own transport either way, so its limits need no second implementation.
//
// HTTP is served from the start. gRPC connections are held, without the server's greeting, until [Server.OpenGRPC].
//
// A client that connects and sends nothing delays no other client. It loses its connection after [IdleTimeout], or after
// the handshake timeout if another client needs the slot. A client beyond a limit gets an error that names the limit.
//
// # Users
//
// A connection is charged to the first user on it whose share has room: see [Slot]. Until then it keeps its place only
// while no user needs it. A user is known only from a request, so with authentication a full member still serves new
// connections for a short time, in the overflow. One that is charged there swaps places with the oldest uncharged one.
//
//   - The overflow has up to 1,024 connections, each for the handshake timeout. When it is full, a new connection
//     replaces the oldest once that has had overflowGrace.
//   - Root is served uncharged if it has no room. It keeps 16 such connections; further ones last as long as others in
//     the overflow. From a host at its limit only root is served, and only while the overflow has room.
//   - A connection stays uncharged while its user's share is full, or if an embedding program's interceptor adds its
//     credentials.
//   - Without authentication there is no overflow. A request beyond a limit fails after 0.5 s. While 32 connections
//     wait for that, more are closed at once.
//   - Of its limit on open files, the member keeps 224 for other uses, and a 32nd, up to 1,024, for the overflow.
//
// Invariants:
//
//  1. Charged connections are within the limits, and the pool's cap is [Gate.Capacity]. So if a share has room, a place is
//     free or uncharged.
//  2. The Gate never closes a charged connection to make room.
//  3. Clients that keep reconnecting cannot push another out of the overflow before overflowGrace has passed.
//
// # Assumptions about libraries
//
// The libraries do not promise the following. libraries_test.go and cancel_test.go check each, and name the code to review
// when an upgrade changes it.
//
//   - grpc-go's client leaves server push enabled, waits for SETTINGS, and names itself in its user agent.
//   - grpc-go's server gives its credentials the accepted connection, and its handlers that connection's LocalAddr. It resets
//     a stream with CANCEL at its deadline.
//   - x/net's server takes a window of 1 GiB, returns a canceled request's window once, and disables RFC 7540's priorities.
//     It rejects a surplus SETTINGS acknowledgement, sends only the final GOAWAY, and sends one for "Connection: close".
//     It ends an unflushed response with its headers, and omits headers that are nil.
//   - net/http's client disables server push, takes the relay's windows, and is unavailable after a GOAWAY. Its stream
//     errors convert to x/net's.
package listener
