package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// notedMemory grants everything, and notes what it is told.
type notedMemory struct{ lasting, renewing bool }

func (*notedMemory) Resize(_, _ int64) error { return nil }
func (m *notedMemory) MakeRenewing()         { m.renewing = true }

func (m *notedMemory) MakeLasting() error {
	m.lasting = true
	return nil
}

// refusingConn refuses every call with its message.
type refusingConn struct{ message string }

func (c refusingConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unavailable, c.message)
}

func (c refusingConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unavailable, c.message)
}

// post serves one request with a gateway on conn, and returns its memory.
func post(t *testing.T, conn refusingConn, w http.ResponseWriter, protocol int, path string) notedMemory {
	var memory notedMemory
	g, err := newGateway(Gateway{
		Conn: conn, MaxRequestBytes: 1 << 20,
		Memory: func(ctx context.Context, _ string) (context.Context, Memory) { return ctx, &memory },
	})
	require.NoError(t, err)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader("{}"))
	r.ProtoMajor = protocol
	g.ServeHTTP(w, r)
	require.Empty(t, g.renewals.open)
	return memory
}

func TestMemoryIsToldWhatARequestIsFor(t *testing.T) {
	for path, want := range map[string]notedMemory{"/v3/kv/put": {}, "/v3/watch": {lasting: true}, keepAlivePath: {renewing: true}} {
		for _, protocol := range []int{1, 2} {
			require.Equal(t, want, post(t, refusingConn{}, httptest.NewRecorder(), protocol, path), "%s over HTTP/%d", path, protocol)
		}
	}
}

func TestEachConnectionHasItsOwnRenewals(t *testing.T) {
	var open renewals
	first, second := &http.Request{ProtoMajor: 2, RemoteAddr: "first"}, &http.Request{ProtoMajor: 2, RemoteAddr: "second"}
	for range renewalsMax {
		require.True(t, open.enter(first))
	}
	require.False(t, open.enter(first))
	require.True(t, open.enter(second))
	open.leave(first)
	require.True(t, open.enter(first))
}

// funcWriter writes with a function.
type funcWriter struct {
	*deadlineWriter
	write func(p []byte) (int, error)
}

func (w funcWriter) Write(p []byte) (int, error) { return w.write(p) }

func TestOnlyAStalledResponseIsGivenUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		conn := refusingConn{message: strings.Repeat("m", 4*stallBytes)}
		// written returns how much of the response reaches a client that takes that long for each byte.
		written := func(perByte time.Duration) (n int) {
			w := &deadlineWriter{ResponseWriter: httptest.NewRecorder()}
			write := func(p []byte) (int, error) {
				needed := time.Duration(len(p)) * perByte
				if left := time.Until(w.deadline); !w.deadline.IsZero() && left < needed {
					time.Sleep(left)
					return 0, context.DeadlineExceeded
				}
				time.Sleep(needed)
				n += len(p)
				return len(p), nil
			}
			post(t, conn, funcWriter{w, write}, 2, "/v3/kv/range")
			return n
		}
		require.Greater(t, written(stallTimeout/stallBytes/2), len(conn.message))
		began := time.Now()
		require.Zero(t, written(time.Second))
		require.Equal(t, stallTimeout, time.Since(began))
	})
}
