package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestDefragShrinksTheDataFile(t *testing.T) {
	o, err := parse([]string{"-scenario=defrag", "-members=1", "-conns=1", "-scale=0.03"})
	require.NoError(t, err)
	result, err := measureScale(t.Context(), o, o.scales[0], harness.Latchkey, 0)
	require.NoError(t, err)
	figures := map[string]float64{}
	for _, f := range result.Figures {
		figures[f.Name] = f.Value
	}
	require.Positive(t, figures["data file after"])
	require.LessOrEqual(t, figures["data file after"], 2*figures["live keys and values"]+16)
}
