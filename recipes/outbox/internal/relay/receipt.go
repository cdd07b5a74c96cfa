package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

const receiptFormat = 1

// receipt is the state of a receipt's key when it was read.
type receipt struct {
	key   string
	value []byte // nil if the key is missing
	rows  []string

	// The cluster's home at the same time. Both are zero if it has none.
	home         home
	homeRevision client.Revision
}

type receiptValue struct {
	Format int      `json:"outbox"`
	Rows   []string `json:"rows"`
}

func readReceipt(ctx context.Context, c *client.Client, key string) (receipt, error) {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout())
	defer cancel()
	found, err := c.Get(ctx, key, client.Prefix())
	if err != nil {
		return receipt{}, err
	}
	r := receipt{key: key}
	for _, kv := range found.KVs {
		switch kv.Key {
		case key:
			r.value = kv.Value
			r.rows, err = decodeReceipt(key, kv.Value)
		case layout.OutboxHome(key):
			r.home = home(kv.Value)
			r.homeRevision = kv.ModRevision
		}
	}
	return r, err
}

func decodeReceipt(key string, value []byte) (rows []string, _ error) {
	var r receiptValue
	err := json.Unmarshal(value, &r)
	if err != nil || r.Format != receiptFormat {
		return nil, fmt.Errorf("key %q is not a receipt of format %d; upgrade this process, "+
			"or delete a damaged key, which may repeat %d rows", key, receiptFormat, roundRowsMax)
	}
	return r.Rows, nil
}

// replace makes tx store the receipt for other rows, and conflict if r is outdated. No value recurs, because no row does.
func (r receipt) replace(tx *client.Tx, rows []table.Row) {
	if r.value == nil {
		tx.If(client.Missing(r.key))
	} else {
		tx.If(client.Value(r.key).Equal(r.value))
	}
	tx.If(r.homeIsUnchanged())
	next := receiptValue{Format: receiptFormat}
	for _, row := range rows {
		next.Rows = append(next.Rows, row.ID)
	}
	value, _ := json.Marshal(next) // strings always encode
	tx.Put(r.key, value)
}

func (r receipt) homeIsUnchanged() client.Compare {
	return client.ModRevision(layout.OutboxHome(r.key)).Equal(r.homeRevision)
}

// wasReplaced reports whether the key is known to have another value now.
func (r receipt) wasReplaced(ctx context.Context, c *client.Client) bool {
	current, err := readReceipt(ctx, c, r.key)
	return err == nil && !bytes.Equal(current.value, r.value)
}
