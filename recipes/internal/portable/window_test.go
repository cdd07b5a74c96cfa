package portable

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWindowCovers(t *testing.T) {
	w := Window{Start: 5000, Length: time.Millisecond}
	for at, want := range map[int64]bool{0: true, 4000: false, 4001: true, 5000: true, 5999: true, 6000: false, math.MaxInt64: false} {
		require.Equal(t, want, w.Covers(at), at)
	}
	require.True(t, Window{Length: time.Millisecond}.Covers(5000))
}

func TestStoredWindow(t *testing.T) {
	require.JSONEq(t, `{"at_us":5,"window_ns":1000}`, string(Window{Start: 5, Length: time.Microsecond}.Value()))
	require.Nil(t, Window{Length: time.Second}.Value())
}
