package checkpoint

import (
	"bytes"
	"encoding/json"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// quotasKey is in the cluster bucket, where etcd keeps the row and ignores it.
var quotasKey = []byte("latchkeyQuotas")

// quota is the stored part of a state.Quota. A prefix need not be text.
type quota struct {
	Prefix []byte `json:"prefix"`
	Limit  int64  `json:"limit"`
	Excess int64  `json:"excess,omitempty"`
}

// isQuotas recognizes the row of the quotas among those of the cluster bucket.
func isQuotas(k []byte) bool { return bytes.Equal(k, quotasKey) }

// quotas replaces all quotas.
func (w *writer) quotas(quotas []state.Quota) {
	if len(quotas) == 0 {
		w.delete(clusterBucket, quotasKey)
		return
	}
	stored := make([]quota, len(quotas))
	for i, q := range quotas {
		stored[i] = quota{Prefix: []byte(q.Prefix), Limit: q.Limit, Excess: q.Excess}
	}
	row, err := json.Marshal(stored)
	w.fail(err)
	w.set(clusterBucket, quotasKey, row)
}

func loadQuotas(tx *bolt.Tx, l *state.Loader) error {
	row := tx.Bucket(clusterBucket).Get(quotasKey)
	if row == nil {
		return nil
	}
	var stored []quota
	if err := json.Unmarshal(row, &stored); err != nil {
		return fmt.Errorf("quotas: %w: %w", errRow, err)
	}
	quotas := make([]state.Quota, len(stored))
	for i, q := range stored {
		quotas[i] = state.Quota{Prefix: string(q.Prefix), Limit: q.Limit, Excess: q.Excess}
	}
	return l.Quotas(quotas)
}
