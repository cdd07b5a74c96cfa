package loglimit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThrottleCountsFromTheLastAllowedLine(t *testing.T) {
	var throttle Throttle
	var allowed []int64
	for _, second := range []int64{0, 0, 9, 10, 19, 25, 30, 35} {
		if throttle.Allow(time.Unix(second, 0), 10*time.Second) {
			allowed = append(allowed, second)
		}
	}
	require.Equal(t, []int64{0, 10, 25, 35}, allowed)
}
