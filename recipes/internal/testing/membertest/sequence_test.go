package membertest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestReaderBesideOthers: keys that are no entries are passed over, however many stand in a row.
func TestReaderBesideOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		ctx := testContext(t)
		l := sequence.Log{Lanes: []string{"l/"}, Floor: "floor", Under: "l/"}
		id := sequence.NewMint().Next(c.Seen(), 1)
		_, entry := l.Append("l/", id, "note", nil)
		ops := []client.Op{l.Create(), entry}
		for i := range 100 {
			ops = append(ops, client.OpPut(fmt.Sprintf("l/0-%02d", i), nil))
		}
		_, err := c.Txn().Then(ops...).Commit(ctx)
		require.NoError(t, err)
		for b, err := range sequence.NewReader(c, l).Read(ctx, sequence.Position{}) {
			require.NoError(t, err)
			if len(b.Entries) > 0 {
				require.Equal(t, id, b.Entries[0].ID)
				break
			}
		}
	})
}
