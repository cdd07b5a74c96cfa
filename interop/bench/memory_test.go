package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestMemoryReportWarnsOfUnequalWork(t *testing.T) {
	after := func(kind harness.Kind, ops int64) Memory {
		one := []int64{1 << 20}
		return Memory{Kind: kind, AfterOps: ops, RSS: one, FileRSS: one, PeakRSS: one, Settled: one}
	}
	for name, c := range map[string]struct {
		memory []Memory
		warns  bool
	}{
		"latchkey did more": {[]Memory{after(harness.Etcd, 1000), after(harness.Latchkey, 6000)}, true},
		"etcd did more":     {[]Memory{after(harness.Etcd, 1000), after(harness.Latchkey, 900)}, true},
		"etcd did nothing":  {[]Memory{after(harness.Etcd, 0), after(harness.Latchkey, 1000)}, true},
		"a fixed rate":      {[]Memory{after(harness.Etcd, 1000), after(harness.Latchkey, 1002)}, false},
		"one side":          {[]Memory{after(harness.Latchkey, 1000)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			report := &Report{Memory: c.memory}
			report.writeMemory(&out)
			require.Contains(t, out.String(), "after 1000 measured operations")
			require.Equal(t, c.warns, strings.Contains(out.String(), "unequal work"), out.String())
		})
	}
}
