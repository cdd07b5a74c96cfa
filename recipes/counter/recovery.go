package counter

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/restoreclock"
)

// A cluster that is restored or forced raises its revision and its raft term to clocks, so the two show whether a key was
// written before that. See "Revisions after a recovery" in docs/server.md.
const (
	// leastJump is 10 s on both clocks. Without a recovery it takes a million writes and a thousand elections.
	leastJump = 1_000_000
	// leastJumpWithoutTerm replaces leastJump where only the revision can tell.
	leastJumpWithoutTerm = 1_000_000_000
)

// recoveredSince reports whether a cluster at the revision now was restored or forced after the revision written. It
// calls term only if the revisions cannot tell.
func recoveredSince(written, now client.Revision, term func() (uint64, error)) (bool, error) {
	if written == 0 || now < restoreclock.FirstClockRevision || now-written < leastJump {
		return false, nil
	}
	if written < restoreclock.FirstClockRevision {
		return true, nil
	}
	t, err := term()
	if err != nil {
		return false, err
	}
	recoveredAt := client.Revision(t * restoreclock.RevisionsPerTerm)
	if recoveredAt < restoreclock.FirstClockRevision || now >= restoreclock.FirstMicrosecondRevision {
		return now-written >= leastJumpWithoutTerm, nil
	}
	return recoveredAt-written >= leastJump, nil
}

// raftTerm returns the cluster's term. It asks about a lease without keys, which needs no permission, and lets that expire.
func raftTerm(ctx context.Context, c *client.Client) (uint64, error) {
	lease, err := c.Grant(ctx, time.Minute)
	if err != nil {
		return 0, err
	}
	lease, err = c.TimeToLive(ctx, lease.ID)
	return lease.Term, err
}

// jump returns a number above all that the predecessors of a recovered cluster have issued: its revision, which does not
// depend on the snapshot. A sequence that is already above that advances as far as the revision has.
func jump(last int64, written, now client.Revision) (int64, error) {
	if last < int64(now) {
		return int64(now), nil
	}
	return sum(last, int64(now-written))
}
