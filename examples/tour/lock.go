package main

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// database is a resource outside the cluster. Its write must refuse a token below one that it has seen, as fence.Gate
// does: no lock can stop a holder that was paused.
type database interface {
	read() int
	write(worker string, token fence.Token, value int) error
}

// increment adds one to the number in db. Without the lock, two callers could read the same number and lose a write.
// After client.ErrUncertain the number may have been written.
func increment(ctx context.Context, c *client.Client, worker string, db database) error {
	return lock.New(c, "number").Do(ctx, func(ctx context.Context, h *lock.Held) error {
		n := db.read()
		if err := db.write(worker, h.Token(), n+1); err != nil {
			return err
		}
		// A write to the cluster needs no token: this transaction commits only while the lock is held.
		_, err := h.Txn().Then(client.OpPut(recordKey(h.Token()), []byte(worker))).Commit(ctx)
		return err
	})
}

// recordKey is the key that says who held the lock with a token.
func recordKey(token fence.Token) string { return fmt.Sprintf("records/%020d", token) }
