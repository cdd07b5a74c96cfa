package admin

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

// readsPerBatch limits the reads that a batch sends in one request. A server's default limit is 128.
const readsPerBatch = 120

// batch collects reads of different kinds, so that they share requests. The zero value is empty.
type batch struct{ reads []batchedRead }

type batchedRead struct {
	op   client.Op
	done func(*client.GetResult)
}

// add adds a read. send calls done with its result.
func (b *batch) add(op client.Op, done func(*client.GetResult)) {
	b.reads = append(b.reads, batchedRead{op: op, done: done})
}

// room returns how many more reads fit into the batch's first request.
func (b *batch) room() int { return max(0, readsPerBatch-len(b.reads)) }

// send executes the reads. An empty batch sends no request.
func (b *batch) send(ctx context.Context, c *client.Client) error {
	for reads := range slices.Chunk(b.reads, readsPerBatch) {
		txn := c.Txn()
		for _, read := range reads {
			txn.Then(read.op)
		}
		res, err := txn.Commit(ctx)
		if err != nil {
			return err
		}
		for i, read := range reads {
			read.done(res.Results[i].Get)
		}
	}
	return nil
}
