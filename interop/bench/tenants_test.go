package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestSlotMeterCountsRunningHandlers(t *testing.T) {
	origin := time.Now()
	at := func(seconds int) time.Time { return origin.Add(time.Duration(seconds) * time.Second) }
	var m slotMeter
	m.start("a", at(1))
	m.start("a", at(2))
	m.start("b", at(3))
	m.end("a", at(4))
	require.Equal(t, slotUse{firstStart: at(1), running: 1, busy: 11 * time.Second, asOf: at(10)}, m.use("a", at(10)))
	require.Equal(t, 7*time.Second, m.use("b", at(10)).busy)
	require.Zero(t, m.use("c", at(10)).busy)
	require.Equal(t, 3, m.started())
}

func TestTenantScenariosAtASmallSize(t *testing.T) {
	o, err := parse([]string{"-scenario=tenants", "-members=1", "-conns=1", "-scale=0.005", "-duration=100ms"})
	require.NoError(t, err)
	figures := make(map[string]float64)
	for _, s := range o.scales {
		result, err := measureScale(t.Context(), o, s, harness.Latchkey, 0)
		require.NoError(t, err, s.name)
		require.NotEmpty(t, result.Figures, s.name)
		for _, f := range result.Figures {
			figures[f.Name] = f.Value
		}
	}
	require.Positive(t, figures["  longest"])
	require.Greater(t, figures["20 tenants, limit 3: read"], float64(tenantPayloadBytes))
	require.LessOrEqual(t, figures["1 tenant, limit 16: starts"], 2*16/tenantJobTime.Seconds())
}
