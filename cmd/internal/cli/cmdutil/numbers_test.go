package cmdutil

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1d": 24 * time.Hour, "07d": 168 * time.Hour, "1.5d": 36 * time.Hour, "1d12h30m": 2190 * time.Minute, "-1d1h": -25 * time.Hour,
		"0d": 0, "0": 0, " 90s\r": 90 * time.Second, "106751d": 106751 * 24 * time.Hour,
	} {
		got, err := ParseDuration(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "d", ".d", "1d1", "1d-1h", "1h1d", "1dd", "1day", "1.2.3d", "30", "106752d", "106751d24h"} {
		_, err := ParseDuration(text)
		require.ErrorIs(t, err, errDuration, text)
	}
}

func TestParseTime(t *testing.T) {
	for text, want := range map[string]time.Time{
		"2026-01-02":                  time.Date(2026, 1, 2, 0, 0, 0, 0, time.Local),
		"2026-01-02 15:04:05":         time.Date(2026, 1, 2, 15, 4, 5, 0, time.Local),
		"2026-01-02 15:04":            time.Date(2026, 1, 2, 15, 4, 0, 0, time.Local),
		"2026-01-02T15:04+01:00":      time.Date(2026, 1, 2, 14, 4, 0, 0, time.UTC),
		"2026-01-02 15:04:05+01:00\r": time.Date(2026, 1, 2, 14, 4, 5, 0, time.UTC),
		"2026-01-02 15:04:05.5 +0100": time.Date(2026, 1, 2, 14, 4, 5, 5e8, time.UTC),
		"2026-01-02T15:04:05":         time.Date(2026, 1, 2, 15, 4, 5, 0, time.Local),
		"2026-01-02T15:04:05+01:00":   time.Date(2026, 1, 2, 14, 4, 5, 0, time.UTC),
	} {
		got, ok := ParseTime(text)
		require.True(t, ok, text)
		require.True(t, want.Equal(got), text)
	}
	_, ok := ParseTime("2026-02-30")
	require.False(t, ok)
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "010": 10, "7B": 7, "64MiB": 64 << 20, " 64 mib\r\n": 64 << 20, "1.5GiB": 3 << 29, "0.1KiB": 102, "2TiB": 2 << 40,
		"1kB": 1000, "67.1 MB": 67_100_000, "9223372036854775807": 1<<63 - 1,
		"1Ki": 1 << 10, "64Mi": 64 << 20, "1.5Gi": 3 << 29, "2Ti": 2 << 40, "010Ki": 10 << 10,
	} {
		got, err := ParseSize(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "MiB", "-1", "1.5", "64M", "1e3", "1/2KiB", "1,5GiB", "1 2", "9223372036854775808", "8388608TiB"} {
		_, err := ParseSize(text)
		require.Error(t, err, text)
	}
}

func TestAmbiguousSizeSaysWhatToWrite(t *testing.T) {
	for text, start := range map[string]string{"64M": "64M", "1.5 g": "1.5G", "8k": "8K", "1T": "1T"} {
		_, err := ParseSize(text)
		require.EqualError(t, err, `must be written as "`+start+`iB" (powers of 1024) or "`+start+`B" (powers of 1000)`)
	}
}
