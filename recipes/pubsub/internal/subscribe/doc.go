// Package subscribe reads whole topics in commit order, for one loop at a time: plain and durable subscriptions, and
// merges of several topics.
//
//	store --one watch--> feed (a window of recent messages) --> subscriptions that are up to date
//	store --own reader-------------------------------------> a subscription that is behind the window
//
// The invariants:
//
//  1. A subscription joins the feed only at a position after which the feed has every message. It skips offsets that it
//     has passed, so switching between the two sources causes no gap and no repeat.
//  2. A feed belongs to one incarnation of the topic, and runs only while it has subscribers.
//  3. A durable cursor passes a message only after the loop has asked for the next one, called Done or committed a Tx.
//     It is stored within durablePause, also if no message follows.
//  4. A gapless subscription yields no message and no progress beyond a message that it may have skipped.
//  5. If a loop may have missed a message because of trimming, a later message reports a gap.
//  6. A durable cursor has Gap from before it passes a gap until it passes the last message that reports that gap. So the
//     cursor need not wait for such a message, and the next loop with that name reports the gap if this one has not.
package subscribe
