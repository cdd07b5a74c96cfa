//go:build !integration

package testrun

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLevelsWithoutTheTag(t *testing.T) {
	for variable, want := range map[string]Level{"": Default, "1": Full} {
		t.Setenv("LATCHKEY_TEST_FULL", variable)
		require.Equal(t, want, Size(Default, Integration, Full))
		require.True(t, AtLeast(want))
		require.False(t, AtLeast(want+1))
		require.False(t, RealTime())
	}
}

func TestSample(t *testing.T) {
	table := map[string]int{"a": 1, "b": 2}
	for variable, want := range map[string]map[string]int{"": {"b": 2}, "1": table} {
		t.Setenv("LATCHKEY_TEST_FULL", variable)
		require.Equal(t, want, Sample(table, "b"))
		require.PanicsWithValue(t, "testrun.Sample: the table has no case c", func() { Sample(table, "c") })
	}
}

// skipRecorder keeps the message of a skip, and does not end the test.
type skipRecorder struct {
	testing.TB

	message string
}

func (r *skipRecorder) Skipf(format string, args ...any) { r.message = fmt.Sprintf(format, args...) }

func TestSkipBelow(t *testing.T) {
	t.Setenv("CI", "true")
	for _, c := range []struct {
		variable string
		level    Level
		want     string
	}{
		{"", Default, ""},
		{"", Integration, "it is slow: run it with -tags=integration"},
		{"", Full, "it is slow: run it with LATCHKEY_TEST_FULL=1"},
		{"1", Integration, ""},
		{"1", Full, ""},
	} {
		t.Setenv("LATCHKEY_TEST_FULL", c.variable)
		recorder := &skipRecorder{TB: t}
		SkipBelow(recorder, c.level, "it is slow")
		require.Equal(t, c.want, recorder.message, "%+v", c)
	}
}
