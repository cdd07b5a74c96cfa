// Package conn connects a client to one cluster: endpoints, dialing, health, logins, cluster identity, leader
// tracking and confirmations by a [Quorum]. It makes single attempts and returns gRPC statuses. Retries and outcomes belong to
// package client.
//
//	Pool.Pick -> Endpoint
//	Pool.Unary, Pool.Stream -> identity.verify -> credentials -> pipe or RPC -> member
//	                                 |
//	monitor ----------------> identity.check -> prober (MemberList, Status)
//	                                 '--------> survey of all configured endpoints
//
// # Identity
//
// The client's cluster is described by a position: its id, its random identity if it has one, and the last known revision
// and raft index. A check reads a member's position and gives the connection a verdict:
//
//  1. Another id or identity, or a position behind the known one, is another history.
//  2. The same identity is proof of the same cluster.
//  3. Without an identity, the member's position must interleave with that of a verified endpoint. If there is none, the
//     lease of a live session is the proof. A configured endpoint needs no proof if there is no evidence against it.
//  4. A pinned client without a lease uses a configured endpoint again when the other history that it saw there has been
//     replaced by one that continues its own.
//
// A survey reads the positions at all configured endpoints. It chooses the first cluster, and decides on a move.
//
// The invariants:
//
//  1. A request is sent only on a connection whose verdict admits it. A verdict holds for one generation of its endpoint,
//     and a request carries that generation to the point where gRPC has chosen the connection. The exceptions are requests
//     marked AnyCluster, and servers that refuse the check while the client knows no better endpoint and has no pin.
//  2. The first cluster is chosen only if all configured endpoints that respond belong to it.
//  3. The client moves to another cluster only if a majority of the configured endpoints, and all that respond, belong to
//     it, no verified endpoint is connected, and there is no pin. A list that replaces every endpoint needs no majority.
//  4. A move voids all verdicts, increments the epoch and tells the [Observer], in that order, before any request is sent
//     to the new cluster. A request that is tied to an epoch is sent in no other.
//  5. Only verified endpoints change the known position, the highest revision seen, the leader and the advertised URLs.
//  6. A fallback is used only with proof, never causes a move, and none of its errors reaches a caller before that.
//  7. A failed or slow check never closes a connection that carries acknowledged renewals or a snapshot.
//  8. One attempt delivers a request that is marked Once at most once, whatever the server or a proxy responds.
//
// Locks are taken in this order: identity.surveying, identity.mu, Pool.mu. [Pool.Close] waits for every goroutine.
package conn
