package batchjobs

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// OpenWithoutRetry reports whether a batch is open and was started without AllowRetry. A batch's Status shows that only
// after its end. It takes one request.
func (r Reader) OpenWithoutRetry(ctx context.Context, set, id string) (bool, error) {
	res, err := r.Client.Get(ctx, layout.BatchPrefix(r.Join(set))+layout.BatchOpen+r.Join(id))
	if err != nil || len(res.KVs) == 0 {
		return false, err
	}
	var header struct {
		Retryable bool `json:"retryable"`
	}
	if err := json.Unmarshal(res.KVs[0].Value, &header); err != nil {
		return false, fmt.Errorf("decode key %q: %w", res.KVs[0].Key, err)
	}
	return !header.Retryable, nil
}
