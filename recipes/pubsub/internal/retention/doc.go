// Package retention trims a topic to its limits. Publishers and consumers make the passes, so a topic needs no process
// of its own. A pass takes these steps:
//
//  1. It adds a segment to the history for the records since the last pass, dated by this host's clock.
//  2. It cuts the leading segments that exceed a limit, except by age those that the age guard knows to be fresh.
//  3. It saves the history and raises the floor, unless another pass has done so first or the limits have changed.
//  4. It counts the messages of the cut segments that each group and durable subscription has not handled.
//  5. It deletes their records, and saves that it has. The next pass repeats steps 4 and 5 after a failure.
//
// A topic without publishers and consumers gets its passes from its next reader, before that reads, and from the clients
// that use other topics of its namespace; see idle.go.
//
// The invariants:
//
//  1. Records are deleted only below the floor, where a late duplicate of their publish cannot bring them back.
//  2. A record is counted before it is deleted, and at most once for each consumer: the count is stored with the revision
//     that it covers, by compare-and-swap.
//  3. A cut that was not counted, by an earlier release, is recognized, because only step 3 writes [store.Counted].
//  4. No host's clock decides alone that a message is old: the age guard measures time with a lease, on the cluster.
//     Records that it has not timed are cut for their age only by Trim and by the topic's own publishers and consumers.
package retention
