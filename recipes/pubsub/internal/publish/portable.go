package publish

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Encode encodes a checked message for an outbox. It makes no request. ctx is for the hooks.
func (w *Writer) Encode(ctx context.Context, d *Draft) portable.Encoded {
	span := w.begin(ctx, d)
	m := portable.Message{Content: portable.NewContent(d.Payload, d.Header), Key: []byte(d.Key), DedupID: []byte(d.Dedup)}
	if d.Dedup != "" {
		m.At = time.Now().UnixMicro()
	}
	return portable.Encoded{Data: portable.Marshal(m), Keys: m.Keys(), Span: span}
}

// StageEncoded adds a message of Encode to a transaction. The hooks have seen the message.
func (w *Writer) StageEncoded(tx *client.Tx, data []byte) error {
	m, err := portable.Unmarshal[portable.Message](data)
	if err != nil {
		return err
	}
	d := &Draft{Message: store.Message{Key: string(m.Key), Header: m.Header(), Payload: m.Payload}, Dedup: string(m.DedupID)}
	if d.Dedup != "" {
		d.rowWindow = portable.Window{Start: m.At, Length: w.conf.DedupWindow}
	}
	if err := d.Check(); err != nil {
		return err
	}
	return w.stage(tx, d, w.space.AdmitStaged)
}
