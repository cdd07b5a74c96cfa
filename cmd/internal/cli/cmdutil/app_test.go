package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

func TestPrintReportsWhatCannotBeWritten(t *testing.T) {
	a := &App{Out: failingWriter{}, Output: "simple"}
	require.ErrorIs(t, a.Print(Answer{Simple: Lines("OK")}), errFull)
}

func TestBytesOf(t *testing.T) {
	for n, want := range map[int64]string{
		0: "0 B", 999: "999 B", 1000: "1 KB", 20480: "20.5 KB", 999499: "999 KB", 999500: "1 MB",
		4_200_000_000: "4.2 GB", 1<<63 - 1: "9.22 EB",
	} {
		require.Equal(t, want, BytesOf(n), n)
	}
}

var errFull = errors.New("full")

type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, errFull }

func TestDefaultEndpoints(t *testing.T) {
	tests := []struct {
		env  []string
		want []string
	}{
		{nil, []string{"127.0.0.1:2379"}},
		{[]string{"ETCDCTL_ENDPOINTS=a:1,b:2"}, []string{"a:1", "b:2"}},
		{[]string{"LATCHKEY_ENDPOINTS=c:3", "ETCDCTL_ENDPOINTS=a:1"}, []string{"c:3"}},
		{[]string{"LATCHKEY_ENDPOINTS=", "ETCDCTL_ENDPOINTS=a:1"}, []string{"a:1"}},
		{[]string{"LATCHKEY_ENDPOINTS=c:3", "LATCHKEY_ENDPOINTS=d:4"}, []string{"d:4"}},
	}
	for _, tt := range tests {
		require.Equal(t, tt.want, (&App{Environ: tt.env}).defaultEndpoints())
	}
}

// An error names what to do, and the exit code says what kind it is.
func TestExplain(t *testing.T) {
	a := &App{Endpoints: []string{"a:1", "b:2"}}
	tests := []struct {
		err  error
		code int
		want string
	}{
		{nil, ExitOK, ""},
		{fmt.Errorf("get: %w", client.ErrUnavailable), ExitError,
			"get: unavailable: is a member running at a:1,b:2? (latchkey server starts one, --endpoints chooses others)"},
		{fmt.Errorf("get: %w: %w: tls", client.ErrUnavailable, symptom.ErrHandshake), ExitError, "get: unavailable: handshake failed: tls: " +
			"check the TLS settings (https:// in --endpoints, --cacert, --cert, --key)"},
		{fmt.Errorf("get: %w", client.ErrUnauthenticated), ExitError, "get: not authenticated: log in with --user NAME[:PASSWORD]"},
		{fmt.Errorf("put: %w", client.ErrUncertain), exitUncertain, "put: outcome is uncertain: check whether it took effect before you repeat it"},
		{client.ErrNoSpace, ExitError, "store is full: delete data (del, queue purge, topic trim) or raise --quota-backend-bytes; see also latchkey alarm list"},
		{&client.QuotaError{}, ExitError, new(client.QuotaError).Error() + " (del, queue purge, topic trim; quota set)"},
		{UsageErrorf("wrong"), ExitUsage, "wrong"},
		{ExitCode{Code: 7}, 7, ""},
		{fmt.Errorf("two\nlines"), ExitError, "two; lines"},
	}
	for _, tt := range tests {
		err := a.Explain(tt.err)
		require.Equal(t, tt.code, CodeOf(err))
		require.Equal(t, tt.want, MessageOf(err))
	}
}

func TestColorsAreForTerminals(t *testing.T) {
	require.False(t, ColorOf(&bytes.Buffer{}))
	require.Equal(t, "x", Paint(false, Red, "x"))
	require.Equal(t, "\x1b[31mx\x1b[0m", Paint(true, Red, "x"))
}

func TestInterruptedCarriesTheShellsCode(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(Interrupted{15})
	cause, ok := SignalOf(ctx)
	require.True(t, ok)
	require.Equal(t, 143, cause.Code())
}

func TestNearest(t *testing.T) {
	names := []string{"name", "data-dir", "heartbeat-interval", "max-txn-ops"}
	tests := []struct{ word, want string }{
		{"name", "name"},
		{"nam", "name"},
		{"datadir", "data-dir"},
		{"heartbeat-intervall", "heartbeat-interval"},
		{"hearbeat-intrval", "heartbeat-interval"},
		{"max-txn-op", "max-txn-ops"},
		{"colour", ""},
		{"", ""},
	}
	for _, tt := range tests {
		got, ok := Nearest(tt.word, names)
		require.Equal(t, tt.want, got, tt.word)
		require.Equal(t, tt.want != "", ok, tt.word)
	}
}
