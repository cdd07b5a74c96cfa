package admin

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
)

// readsPerBatch is how many reads a batch plans for one request. A server's default limit is 128.
const readsPerBatch = 120

// batch collects reads of different kinds, so that they share requests. The zero value is empty.
type batch struct {
	reads []sharedread.Read
	done  []func(*client.GetResult) // by read
}

// add adds a read. send calls done with its result.
func (b *batch) add(read sharedread.Read, done func(*client.GetResult)) {
	b.reads = append(b.reads, read)
	b.done = append(b.done, done)
}

// room returns how many more reads fit into the batch's first request.
func (b *batch) room() int { return max(0, readsPerBatch-len(b.reads)) }

// send executes the reads. An empty batch sends no request.
func (b *batch) send(ctx context.Context, c *client.Client) error {
	results, err := sharedread.All(ctx, c, b.reads...)
	for i, res := range results {
		b.done[i](res)
	}
	return err
}
