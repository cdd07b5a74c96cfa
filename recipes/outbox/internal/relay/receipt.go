package relay

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

const receiptFormat = 1

type receipt struct {
	Format int      `json:"outbox"`
	Rows   []string `json:"rows"`
}

// readReceipt returns the ids in a receipt. tx then commits only if the receipt is unchanged.
func readReceipt(tx *client.Tx, key string) ([]string, error) {
	kv, err := tx.Get(key)
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var r receipt
	err = json.Unmarshal(kv.Value, &r)
	if err != nil || r.Format != receiptFormat {
		return nil, fmt.Errorf("key %q is not a receipt of format %d; upgrade this process, "+
			"or delete a damaged key, which may repeat %d rows", key, receiptFormat, roundRowsMax)
	}
	return r.Rows, nil
}

func stageReceipt(tx *client.Tx, key string, rows []table.Row) {
	r := receipt{Format: receiptFormat}
	for _, row := range rows {
		r.Rows = append(r.Rows, row.ID)
	}
	value, _ := json.Marshal(r) // strings always encode
	tx.Put(key, value)
}
