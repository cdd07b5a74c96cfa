//go:build integration

// The tag keeps the default run from compiling this package and its suite twice.

package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestScheduleLatest(t *testing.T) {
	now := time.Date(2026, 6, 10, 12, 0, 30, 5e8, time.UTC)
	for spec, want := range map[string]string{
		"@every 1s": "2026-06-10T12:00:30Z", "* 3 * * *": "2026-06-10T03:59:00Z", "0 0 29 2 *": "2024-02-29T00:00:00Z",
	} {
		s, err := ParseSchedule(spec)
		require.NoError(t, err)
		require.Equal(t, want, s.latest(s.Next(time.Unix(0, 0)), now).UTC().Format(time.RFC3339), spec)
	}
}
