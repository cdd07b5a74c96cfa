package admin

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
)

// getAll executes n reads in transactions of up to itemsPerTxn reads, and returns their results in order. get builds read i.
func getAll(ctx context.Context, c *client.Client, n int, get func(i int) client.Op) (out []*client.GetResult, _ error) {
	for len(out) < n {
		txn := c.Txn()
		for i := len(out); i < min(n, len(out)+itemsPerTxn); i++ {
			txn.Then(get(i))
		}
		res, err := txn.Commit(ctx)
		if err != nil {
			return nil, err
		}
		for _, r := range res.Results {
			out = append(out, r.Get)
		}
	}
	return out, nil
}
