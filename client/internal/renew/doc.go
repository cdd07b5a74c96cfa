// Package renew renews a client's leases on one stream, and decides locally until when each can be relied on.
//
// If a renewal that was sent at t0 is acknowledged, the lease cannot expire before t0 + TTL, however late the response is:
//
//	t0                  t0 + TTL/2          local deadline   t0 + TTL
//	|------ Active ------|------ Suspect ------|---- Lost ------|---->
//	                                            <- stop time ->
//
// While there are leases, one goroutine keeps the time and sends renewals, and a second one opens the stream and receives.
// One mutex protects the [Renewer] and the renewal state of all its leases.
//
// The invariants:
//
//  1. A local deadline is counted from before its renewal was sent, so it precedes the lease's expiry on the server by
//     at least the stop time.
//  2. A lease has at most one renewal outstanding, and a response counts only on the stream that carried the request.
//     So a late response is never taken for that of a newer renewal.
//  3. The goroutine that keeps the time never waits for a connection, and for a send at most AckTimeoutMin, or until the
//     next local deadline.
//  4. Lost is final. Once [Lease.State] has returned it, the [Owner] has been told, exactly once. A renewal that
//     succeeds afterwards changes only [Lease.UntilExpiry].
//  5. Time counts if either the monotonic or the wall clock has seen it pass. The monotonic clock, and with it every timer,
//     stops while the machine is suspended, so both are read every ClockInterval.
//  6. No method of [Cluster], [Member] or [Stream] but Member.Leave is called with the mutex held.
package renew
