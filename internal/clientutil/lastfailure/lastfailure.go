// Package lastfailure stores why a leader or a service instance has ended with an error. Such a process removes its keys as in
// an orderly shutdown, and may have lived between two scans of a monitor, so nothing else would show the failure.
package lastfailure

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// ttl is how long the key outlives the process. It exceeds the longest pause between two scans.
	ttl = 5 * time.Minute
	// errorBytesMax limits the stored text of the error.
	errorBytesMax = 256
)

// Kind is the recipe whose process has failed.
type Kind string

// The kinds.
const (
	Election Kind = "election"
	Service  Kind = "service"
)

// Value returns the value of a key under "<name>.unhealthy/". Readers recognize it by its first field.
func Value(kind Kind, cause error) []byte {
	text := cause.Error()
	text = strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], "")
	value, _ := json.Marshal(struct { // cannot fail
		Kind  Kind   `json:"unhealthy"`
		Error string `json:"error"`
	}{kind, text})
	return value
}

// Store replaces the last failure of a name. Call it after the process's own key is deleted: a monitor that sees both takes
// the process for a successor.
func Store(ctx context.Context, c *client.Client, kind Kind, name string, cause error) error {
	if reachable := c.Trouble() == nil; !reachable {
		return nil // the outage is reported, and must not delay the exit
	}
	return replace(client.WithReserve(ctx), c, name+layout.LastFailureSuffix, Value(kind, cause))
}

// Record calls Store and logs its error.
func Record(ctx context.Context, c *client.Client, kind Kind, name string, cause error) {
	if err := Store(ctx, c, kind, name, cause); err != nil {
		c.Logger().Warn("cannot store the failure, so the console may miss it", string(kind), name, "error", err)
	}
}

// replace writes the key with a new lease. It revokes the lease that is left without a key, so that a crash loop does not
// use up the limit on leases. If that fails, the lease expires.
func replace(ctx context.Context, c *client.Client, key string, value []byte) error {
	lease, err := c.Grant(ctx, ttl)
	if err != nil {
		return err
	}
	put, err := c.Put(ctx, key, value, client.WithLease(lease.ID), client.PrevKV())
	if err != nil {
		_ = c.Revoke(ctx, lease.ID)
		return err
	}
	if put.Prev != nil && put.Prev.Lease != lease.ID {
		_ = c.Revoke(ctx, put.Prev.Lease)
	}
	return nil
}
