package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/crowd"
	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestGroupsAtASmallSize(t *testing.T) {
	o, err := parse([]string{"-scenario=groups", "-members=1", "-conns=1", "-scale=0.01"})
	require.NoError(t, err)
	growths := 0
	for _, s := range o.scales {
		result, err := measureScale(t.Context(), o, s, harness.Latchkey, 0)
		require.NoError(t, err, s.name)
		for _, f := range result.Figures {
			if f.Unit == "times" {
				growths++
				require.Greater(t, f.Value, 1.0, f.Name)
			}
		}
	}
	require.Equal(t, 2*len(crowd.Workloads), growths)
}
