package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestPushLinesAtASmallSize(t *testing.T) {
	o, err := parse([]string{"-scenario=pushlines", "-members=1", "-conns=1", "-scale=0.01"})
	require.NoError(t, err)
	result, err := measureScale(t.Context(), o, o.scales[0], harness.Latchkey, 0)
	require.NoError(t, err)
	require.Less(t, result.Figures[1].Value, 500.0, "revisions for 1,000 lines")
}
