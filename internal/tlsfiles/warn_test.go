package tlsfiles

import (
	"log/slog"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/pemfile"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func TestEachLoggerIsWarnedOnce(t *testing.T) {
	file, err := pemfile.Parse([]byte("-----BEGIN CERTIFICATE-----\n"))
	require.NoError(t, err)
	var recorder logtest.Recorder
	one, other := recorder.Logger(slog.LevelWarn), recorder.Logger(slog.LevelWarn)
	for _, log := range []*slog.Logger{one, other, one, other} {
		Warn(log, "ca.crt", file, file.Damaged)
	}
	require.Len(t, recorder.Lines("ca.crt"), 2)
}

func TestMemoryOfWarningsIsBounded(t *testing.T) {
	var set warningSet
	for n := range 2*warnedMax + 1 {
		w := warning{file: strconv.Itoa(n)}
		require.True(t, set.add(w))
		require.False(t, set.add(w))
		require.LessOrEqual(t, len(set.seen), warnedMax)
	}
}
