package lock

import (
	"fmt"

	"github.com/latchkey-go/latchkey/client"
)

// holderObstacle describes the holder that a waiter is next after, for the error of a timeout.
func holderObstacle(holder *client.KV) func() string {
	return func() string { return "the lock is held by " + describeKey(holder) }
}

// contenderObstacle is holderObstacle for a contender that may itself be waiting. A waiter watches only that one, so it does not know the holder.
func contenderObstacle(contender *client.KV) func() string {
	return func() string { return "the lock is held or awaited by " + describeKey(contender) }
}

func describeKey(kv *client.KV) string {
	if owner := contenderOf(*kv).Owner; owner != "" {
		return fmt.Sprintf("%q with key %q", owner, kv.Key)
	}
	return fmt.Sprintf("key %q", kv.Key)
}

// textObstacle is an obstacle that names no contender.
func textObstacle(text string) func() string { return func() string { return text } }
