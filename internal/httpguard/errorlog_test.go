package httpguard_test

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/httpguard"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// takeRecord waits for one record of a JSON handler, and removes it from the log.
func takeRecord(t *testing.T, log *logtest.Recorder) (record map[string]string) {
	t.Helper()
	require.NoError(t, log.Await(t.Context(), "\n"))
	require.NoError(t, json.Unmarshal([]byte(log.Take()), &record))
	return record
}

func panickingHandler(http.ResponseWriter, *http.Request) { panic("out of: order") }

func TestPanicsAreErrorsWithTheirStack(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		logged := new(logtest.Recorder)
		s := httptest.NewUnstartedServer(http.HandlerFunc(panickingHandler))
		s.Config.ErrorLog = httpguard.ErrorLog(slog.New(slog.NewJSONHandler(logged, nil)), slog.LevelInfo)
		s.EnableHTTP2 = http2
		s.StartTLS()
		t.Cleanup(s.Close)

		_, err := s.Client().Get(s.URL) //nolint:bodyclose // there is no response
		require.Error(t, err)
		record := takeRecord(t, logged)
		require.Equal(t, "ERROR", record["level"])
		require.Equal(t, "out of: order", record["panic"])
		require.Contains(t, record["stack"], "panickingHandler")

		s.Config.ErrorLog.Print("http: something else")
		record = takeRecord(t, logged)
		require.Equal(t, "INFO", record["level"])
		require.Equal(t, "http: something else", record["msg"])
	}
}
