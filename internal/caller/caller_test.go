package caller_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
)

func TestOfDefaultsToTheRunningProcess(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	require.Equal(t, caller.Process{Host: host, PID: os.Getpid()}, caller.Of(t.Context()))
}

func TestOfReturnsTheInnermostProcess(t *testing.T) {
	outer := caller.With(t.Context(), caller.Process{Host: "web-1", PID: 7})
	inner := caller.With(outer, caller.Process{Host: "web-2", PID: 8})
	require.Equal(t, "web-1/7", caller.Of(outer).String())
	require.Equal(t, "web-2:8", caller.Of(inner).WithColon())
}

func TestUnknownPIDIsLeftOut(t *testing.T) {
	p := caller.Process{Host: "web-1"}
	require.Equal(t, "web-1", p.String())
	require.Equal(t, "web-1", p.WithColon())
}

func TestWithMakesAHostFitForStoring(t *testing.T) {
	ctx := caller.With(t.Context(), caller.Process{Host: "\xff" + strings.Repeat("é", 1000), PID: 7})
	require.Equal(t, "\uFFFD"+strings.Repeat("é", 62)+"/7", caller.Of(ctx).String())
}
