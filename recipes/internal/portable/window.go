package portable

import (
	"context"
	"encoding/json"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// Window is the time in which a row makes other rows with its unique key or dedup ID duplicates, by the writers' clocks. The
// key's lease cannot tell that: it begins when the row is relayed, which may be long after its insert.
//
// A relay stores the Window beside the key, with the same write and lease. It is valid while both have one mod revision.
// The zero Window is that of a holder that is no row, or whose writer has stored no time. It covers every row.
type Window struct {
	Start  int64         `json:"at_us"` // Unix microseconds
	Length time.Duration `json:"window_ns"`
}

// IsKnown reports whether the window has a start.
func (w Window) IsKnown() bool { return w.Start != 0 }

// Covers reports whether a row that was inserted at a time is a duplicate. at is in Unix microseconds, or 0 if it is unknown.
//
// A window also extends back from its start, because the writers' clocks differ, and rows of several databases have no order.
func (w Window) Covers(at int64) bool {
	if !w.IsKnown() || at == 0 {
		return true
	}
	return time.UnixMicro(at).Sub(time.UnixMicro(w.Start)).Abs() < w.Length
}

// Value returns the stored form of the window, or nil if it is unknown.
func (w Window) Value() []byte {
	if !w.IsKnown() {
		return nil
	}
	value, _ := json.Marshal(w) // numbers always encode
	return value
}

// Refuses reports whether a key, which was read as held, makes a row that was inserted at a time a duplicate. windowKey has
// the holder's Window. A row that is not refused may take the key, provided that the key is not newer than held.
func Refuses(ctx context.Context, c *client.Client, held client.KV, windowKey string, at int64) (bool, error) {
	if at == 0 {
		return true, nil
	}
	unchanged := client.ModRevision(held.Key).Equal(held.ModRevision)
	res, err := c.Txn().If(unchanged).Then(client.OpGet(windowKey)).Commit(ctx)
	if err != nil || !res.Succeeded { // the lease may have ended, and taken the Window with it
		return false, err
	}
	for _, kv := range res.Results[0].Get.KVs {
		var w Window
		if kv.ModRevision == held.ModRevision && json.Unmarshal(kv.Value, &w) == nil {
			return w.Covers(at), nil
		}
	}
	return true, nil
}
