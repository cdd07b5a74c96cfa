package harness

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestUsageHasCPUTimeFinerThanClockTicks(t *testing.T) {
	const rounding = 2 * time.Microsecond // getrusage rounds both of its times down
	own := func() time.Duration {
		var u unix.Rusage
		require.NoError(t, unix.Getrusage(unix.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	before := own()
	usage, err := processUsage(os.Getpid())
	after := own()
	require.NoError(t, err)
	require.GreaterOrEqual(t, usage.CPU, before)
	require.LessOrEqual(t, usage.CPU, after+rounding)
}
