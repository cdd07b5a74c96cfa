package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestBulkOpsAtASmallSize(t *testing.T) {
	o, err := parse([]string{"-scenario=bulkops10k", "-members=1", "-conns=1", "-scale=0.02"})
	require.NoError(t, err)
	result, err := measureScale(t.Context(), o, o.scales[0], harness.Latchkey, 0)
	require.NoError(t, err)
	require.Len(t, result.Figures, 7*4)
	for _, f := range result.Figures {
		if strings.HasSuffix(f.Name, "revisions") {
			require.Less(t, f.Value, 50.0, f.Name)
		}
	}
}
