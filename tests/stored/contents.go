package stored

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// Contents is what a member holds. This file is also compiled with every release, so it uses only what all of them have.
type Contents struct {
	ReadAt   time.Time
	Revision client.Revision
	Keys     []Key
	// History has the keys below "plain/" at each revision that is not compacted.
	History map[client.Revision][]Key
	Leases  map[client.LeaseID]Lease
}

// Key is one version of a key.
type Key struct {
	Name              string
	Value             []byte
	Created, Modified client.Revision
	Version           int64
	Lease             client.LeaseID
}

// Lease is a lease's granted TTL and its sorted keys.
type Lease struct {
	TTL  time.Duration
	Keys []string
}

// Read returns the contents of a member that nothing writes to.
func Read(ctx context.Context, c *client.Client) (Contents, error) {
	all, err := c.Get(ctx, "\x00", client.FromKey())
	if err != nil {
		return Contents{}, err
	}
	history, err := readHistory(ctx, c, all.Revision)
	if err != nil {
		return Contents{}, err
	}
	leases, err := readLeases(ctx, c)
	if err != nil {
		return Contents{}, err
	}
	return Contents{ReadAt: time.Now().UTC(), Revision: all.Revision, Keys: keysOf(all), History: history, Leases: leases}, nil
}

func readHistory(ctx context.Context, c *client.Client, newest client.Revision) (map[client.Revision][]Key, error) {
	history := make(map[client.Revision][]Key)
	for rev := newest; rev > 0; rev-- {
		then, err := c.Get(ctx, "plain/", client.Prefix(), client.AtRevision(rev))
		if errors.Is(err, client.ErrCompacted) {
			break
		}
		if err != nil {
			return nil, err
		}
		history[rev] = keysOf(then)
	}
	return history, nil
}

func readLeases(ctx context.Context, c *client.Client) (map[client.LeaseID]Lease, error) {
	ids, err := c.Leases(ctx)
	if err != nil {
		return nil, err
	}
	leases := make(map[client.LeaseID]Lease)
	for _, id := range ids {
		info, err := c.TimeToLive(ctx, id)
		if err != nil {
			return nil, err
		}
		leases[id] = Lease{TTL: info.Granted, Keys: slices.Sorted(slices.Values(info.Keys))}
	}
	return leases, nil
}

func keysOf(result *client.GetResult) (keys []Key) {
	for _, kv := range result.KVs {
		keys = append(keys, Key{
			Name: kv.Key, Value: append([]byte{}, kv.Value...),
			Created: kv.CreateRevision, Modified: kv.ModRevision, Version: kv.Version, Lease: kv.Lease,
		})
	}
	return keys
}
