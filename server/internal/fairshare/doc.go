// Package fairshare decides how much of a member each user gets. It has the pool, the accounts and the share rule, and knows
// nothing of the protocols by which calls arrive.
//
// # The rule
//
// An account may hold four fifths of what the other accounts leave. So a lone user gets most of a capacity, and a newcomer
// finds room. The rule is the same for memory, work, watches, leases and connections. While there are no users there is one
// account, which may hold everything.
//
// Memory is one capacity. An account's share of it is divided among [Calls], [Streams] and [Events] in the ratio of their
// caps, so that what a user keeps open or leaves unread does not stop that user's calls. A small share may go to calls
// beyond that ratio, so that the largest request still fits.
//
// # Waiting
//
// [Hold.Take] waits; accounts take turns, and each account's waiters are served in order. Two exceptions keep a large waiter
// from stopping everything behind it: an account may pass the waiters of one that holds more, and up to an eighth of its limit
// may pass any. So newcomers can delay a waiter that needs nearly the whole pool, and nothing else can.
//
// Invariants:
//
//  1. No grant takes a total above its capacity. Only [Hold.Resize] can, for what exists already.
//  2. Waits end. A caller that waits for memory holds none but of Streams, which has no waiters, and a caller that holds work
//     waits for nothing. A waiter that would not fit even if all but Streams were returned fails with [ErrNoRoom].
//  3. Every hold has one owner, which releases it or hands it on.
package fairshare
