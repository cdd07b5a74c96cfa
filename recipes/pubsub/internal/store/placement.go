package store

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
)

// Placement says where a group's creation, or its last Seek, has put its cursors. The group is given every message after
// that place, so the redriven copies of the dead letters that those messages had until then are duplicates.
type Placement struct {
	// After is nil if the group was placed without storing the offset.
	After *Offset `json:"after,omitempty"`

	placed client.Revision
	lost   client.Revision // messages up to it may have been trimmed before the group reached them
}

// Encode returns the value of the key GroupKeys.Name.
func (p Placement) Encode() []byte { return encode(p) }

// Placement reads the placement of a group. It retries transient errors. One that cannot be parsed replays nothing.
func (t *Topic) Placement(ctx context.Context, keys GroupKeys) (Placement, error) {
	var res *client.TxnResult
	err := t.Persist(ctx, func() (err error) {
		res, err = t.Commit(ctx, client.OpGet(keys.Name), client.OpGet(keys.Loss))
		return err
	})
	if err != nil {
		return Placement{}, err
	}
	return parsePlacement(res.Results[0].Get.KVs, res.Results[1].Get.KVs), nil
}

func parsePlacement(name, loss []client.KV) Placement {
	var p Placement
	if len(name) == 0 || json.Unmarshal(name[0].Value, &p) != nil {
		return Placement{}
	}
	var l Loss
	if len(loss) > 0 && json.Unmarshal(loss[0].Value, &l) != nil {
		return Placement{}
	}
	p.placed = name[0].ModRevision
	p.lost = l.Until
	return p
}

// Replays reports whether a message is a duplicate: the redriven copy of one that failed before the placement, at an
// offset that the group has been given again.
func (p Placement) Replays(m *Message) bool {
	if p.After == nil || m.Header[HeaderGroup] == "" {
		return false
	}
	failed := failedAt(m)
	return buriedBy(m, failed) < p.placed && failed.Compare(*p.After) > 0 && failed.Revision > p.lost
}

// failedAt returns the offset at which a redriven message has last failed.
func failedAt(m *Message) (last Offset) {
	for _, name := range []string{HeaderOrigin, HeaderPrevious} {
		if o, err := ParseOffset(m.Header[name]); err == nil && o.Compare(last) > 0 {
			last = o
		}
	}
	return last
}

// buriedBy returns the latest revision at which the dead letter of a redriven message can have been written. A
// stored copy may lack the header, or have one from before the failure.
func buriedBy(m *Message, failed Offset) client.Revision {
	buried, err := strconv.ParseInt(m.Header[HeaderBuried], 10, 64)
	if err != nil || client.Revision(buried) < failed.Revision {
		return m.Offset.Revision
	}
	return client.Revision(buried)
}
