package store

import (
	"context"
	"encoding/json"

	"github.com/latchkey-go/latchkey/client"
)

// Placement says where a group's creation, or its last Seek, has put its cursors. The group is given every message after
// that place, so the dead letters and redriven copies that those messages had until then are duplicates.
type Placement struct {
	// After is nil if a release before 0.5.0 has placed the group.
	After *Offset `json:"after,omitempty"`

	placed client.Revision
	lost   client.Revision // messages up to it may have been trimmed before the group reached them
}

// Encode returns the value of the key GroupKeys.Name.
func (p Placement) Encode() []byte { return encode(p) }

// ParsePlacement reads the keys GroupKeys.Name and GroupKeys.Loss, which are zero if they are missing. A placement that
// cannot be read replays nothing.
func ParsePlacement(name, loss client.KV) Placement {
	p := Placement{placed: name.ModRevision}
	if json.Unmarshal(name.Value, &p) != nil {
		return Placement{}
	}
	var l Loss
	if loss.Key != "" && json.Unmarshal(loss.Value, &l) != nil {
		return Placement{}
	}
	p.lost = l.Until
	return p
}

// Placement reads the placement of a group. It retries transient errors.
func (t *Topic) Placement(ctx context.Context, keys GroupKeys) (Placement, error) {
	var found [2]client.KV
	err := t.Persist(ctx, func() error {
		res, err := t.Commit(ctx, client.OpGet(keys.Name), client.OpGet(keys.Loss))
		if err != nil {
			return err
		}
		for i, r := range res.Results {
			for _, kv := range r.Get.KVs {
				found[i] = kv
			}
		}
		return nil
	})
	return ParsePlacement(found[0], found[1]), err
}

// Replays reports whether a dead letter or redriven copy is a duplicate: it was written before the placement, for a
// failure at an offset that the group has been given again.
func (p Placement) Replays(failed Offset, written client.Revision) bool {
	return p.After != nil && written < p.placed && failed.Compare(*p.After) > 0 && failed.Revision > p.lost
}
