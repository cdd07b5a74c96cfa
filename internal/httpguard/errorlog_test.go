package httpguard_test

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/httpguard"
)

// records receives what a JSON handler writes.
type records chan map[string]string

func (r records) Write(line []byte) (int, error) {
	var record map[string]string
	err := json.Unmarshal(line, &record)
	r <- record
	return len(line), err
}

func panickingHandler(http.ResponseWriter, *http.Request) { panic("out of: order") }

func TestPanicsAreErrorsWithTheirStack(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		logged := make(records, 1)
		s := httptest.NewUnstartedServer(http.HandlerFunc(panickingHandler))
		s.Config.ErrorLog = httpguard.ErrorLog(slog.New(slog.NewJSONHandler(logged, nil)), slog.LevelInfo)
		s.EnableHTTP2 = http2
		s.StartTLS()
		t.Cleanup(s.Close)

		_, err := s.Client().Get(s.URL) //nolint:bodyclose // there is no response
		require.Error(t, err)
		record := <-logged
		require.Equal(t, "ERROR", record["level"])
		require.Equal(t, "out of: order", record["panic"])
		require.Contains(t, record["stack"], "panickingHandler")

		s.Config.ErrorLog.Print("http: something else")
		record = <-logged
		require.Equal(t, "INFO", record["level"])
		require.Equal(t, "http: something else", record["msg"])
	}
}
