//go:build integration

package main

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

func TestMail(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), &out), out.String())
	for _, line := range []string{"is killed", "had been in the hands of worker 1", "nothing was lost"} {
		require.Contains(t, out.String(), line)
	}
}
