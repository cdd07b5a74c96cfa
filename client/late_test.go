package client

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stageCopy stages a late write that copies the key "floor", as it was read last, to "copy".
func stageCopy(t *testing.T, c *Client, tx *Tx) {
	floor, err := c.GetOne(tx.Context(), "floor")
	require.NoError(t, err)
	tx.StageLate(1, func(ctx context.Context, round int) ([]Compare, []Op, error) {
		if round > 0 {
			floor, err = c.GetOne(ctx, "floor")
		}
		if string(floor.Value) == "conflict" && round > 0 {
			err = ErrConflict
		}
		return []Compare{ModRevision("floor").Equal(floor.ModRevision)}, []Op{OpPut("copy", floor.Value)}, err
	})
}

func TestOnlyTheCallersConflictsRunATransactionAgain(t *testing.T) {
	for _, test := range []struct {
		changes map[string]string
		runs    int
		copy, n string
	}{
		{changes: nil, runs: 1, copy: "old", n: "1"},
		{changes: map[string]string{"floor": "new"}, runs: 1, copy: "new", n: "1"},
		{changes: map[string]string{"n": "5"}, runs: 2, copy: "old", n: "6"},
		{changes: map[string]string{"floor": "new", "n": "5"}, runs: 2, copy: "new", n: "6"},
		{changes: map[string]string{"floor": "conflict"}, runs: 2, copy: "conflict", n: "1"},
	} {
		for _, opts := range [][]UpdateOption{nil, {ExactlyOnce()}} {
			t.Run(fmt.Sprint(test.changes, len(opts)), func(t *testing.T) {
				inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
					fake.put("floor", "old")
					runs := 0
					require.NoError(t, c.Update(ctx, func(tx *Tx) error {
						runs++
						tx.Require(errLost, Missing("guard"))
						stageCopy(t, c, tx)
						err := add1(tx)
						for key, value := range test.changes {
							if runs == 1 {
								fake.put(key, value)
							}
						}
						return err
					}, opts...))
					require.Equal(t, test.runs, runs)
					require.Equal(t, []string{test.copy, test.n}, []string{fake.value("copy"), fake.value("n")})
				})
			})
		}
	}
}

func TestTransactionSharesNoMemoryWithItsCaller(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		require.NoError(t, c.Update(ctx, func(tx *Tx) error {
			buffer := []byte("a")
			tx.Put("put", buffer)
			tx.Stage(OpPut("staged", buffer))
			buffer[0] = 'b'
			kv, err := tx.Get("put")
			kv.Value[0] = 'c'
			return err
		}))
		require.Equal(t, []string{"a", "a"}, []string{fake.value("put"), fake.value("staged")})
	})
}

func TestLongestDurationsOfAConfig(t *testing.T) {
	cfg, err := Config{Endpoints: []string{"a:1"}, DialTimeout: math.MaxInt64, RequestTimeout: math.MaxInt64, SessionTTL: math.MaxInt64}.withDefaults()
	require.NoError(t, err)
	for _, d := range []time.Duration{cfg.DialTimeout, cfg.RequestTimeout, cfg.SessionTTL} {
		require.Greater(t, d+d, 100*365*24*time.Hour, "it is long, and can be added to")
	}
}
