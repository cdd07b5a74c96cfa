package discovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// Drain marks an instance as draining, from outside its process. Watchers stop using it, and its
// [Registration.Draining] channel is closed. It also works on instances registered by etcd's clients, but only users of
// this package honor the state. It is a request.
//
// Errors include [ErrNoInstance], [ErrName] and [client.ErrUncertain], after which it is safe to call Drain again.
func Drain(ctx context.Context, c *client.Client, service, id string) error {
	if err := errors.Join(checkService(service), checkID(id)); err != nil {
		return err
	}
	key := prefix(service) + id
	return c.Update(client.WithReserve(ctx), func(tx *client.Tx) error {
		kv, err := tx.Get(key)
		if errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("drain %s: %w", key, ErrNoInstance)
		}
		if err != nil {
			return err
		}
		if _, err := decodeRecord(kv.Value); err != nil { // such as another recipe's key
			return &client.DecodeError{Key: key, Err: err}
		}
		// Whatever else is in the value stays.
		fields := make(map[string]json.RawMessage)
		if err := unmarshalStored(kv.Value, &fields); err != nil {
			return &client.DecodeError{Key: key, Err: err}
		}
		if fields["state"], err = json.Marshal(Draining.String()); err != nil {
			return err
		}
		value, err := json.Marshal(fields)
		if err != nil {
			return err
		}
		tx.Put(key, value, client.KeepLease())
		return nil
	})
}

// List returns the current instances of a service, sorted by id. Keys that do not decode are in the snapshot's Invalid.
// It is a request.
func List[M any](ctx context.Context, c *client.Client, service string) (Snapshot[M], error) {
	if err := checkService(service); err != nil {
		return Snapshot[M]{}, err
	}
	res, err := c.Get(ctx, prefix(service), client.Prefix())
	if err != nil {
		return Snapshot[M]{}, err
	}
	var s Snapshot[M]
	t := newTracker[M](service, 0, nil)
	u, _ := withoutWithdrawn(follow.Update{Revision: res.Revision, Reset: true, KVs: res.KVs})
	for d := range t.dir.Apply(u) {
		s = t.snapshot(d)
	}
	s.Joined = nil
	return s, nil
}
