package web_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
)

// validRequests has a request for each path whose body is a stream. Each gets one response.
var validRequests = map[string]string{
	"/v3/watch":           `{"create_request":{"key":"YQ=="}}`,
	"/v3/lease/keepalive": `{"ID":7}`,
}

func eachProtocol(t *testing.T, test func(t *testing.T, http2 bool)) {
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) { test(t, http2) })
		})
	}
}

func TestInvalidRequestEndsItsStream(t *testing.T) {
	causes := map[string]string{
		`nope`:       "invalid character",
		`{"ID":`:     "the body ends before the JSON is complete",
		`[{"ID":7}]`: "unexpected token [",
		`{"ID":"694d77aa","create_request":{"key":"my key"}}`: "invalid value for",
		`{"pad":"` + strings.Repeat("A", 30_000) + `"}`:       "larger than 20000 bytes, which is twice --max-request-bytes",
	}
	eachProtocol(t, func(t *testing.T, http2 bool) {
		a := newAsker(t, http2, func(c *server.Config) { c.MaxRequestBytes = 10_000 })
		for path, valid := range validRequests {
			for invalid, cause := range causes {
				status, response, _ := a.do("POST", path, invalid)
				require.Equal(t, 400, status, response)
				require.Contains(t, response, "request 1 of the stream is invalid")
				require.Contains(t, response, cause)

				status, response, _ = a.do("POST", path, valid+valid+invalid)
				require.Equal(t, 200, status, response)
				lines := strings.Split(strings.TrimSuffix(response, "\n"), "\n")
				require.Len(t, lines, 3, response)
				require.Contains(t, lines[1], `{"result":`)
				require.Contains(t, lines[2], `{"error":{"grpc_code":3,"http_code":400,"message":"latchkey: request 3 of the stream is invalid`)
				require.Contains(t, lines[2], cause)
			}
		}
	})
}

func TestInvalidRequestEndsAStreamWhoseBodyIsOpen(t *testing.T) {
	eachProtocol(t, func(t *testing.T, http2 bool) {
		a := newAsker(t, http2)
		for path, valid := range validRequests {
			more, next := a.stream(path, valid)
			require.Contains(t, next(), `{"result":`)
			_, err := io.WriteString(more, "nope")
			require.NoError(t, err)
			require.Contains(t, next(), "request 2 of the stream is invalid: invalid character")
		}
	})
}

// Unknown fields are ignored, so a watch whose fields are not inside create_request is valid JSON that requests nothing.
func TestWatchWithoutACreateRequest(t *testing.T) {
	eachProtocol(t, func(t *testing.T, http2 bool) {
		a := newAsker(t, http2)
		for _, body := range []string{``, `{}`, `{"key":"YQ=="}`} {
			status, response, _ := a.do("POST", "/v3/watch", body)
			require.Equal(t, 400, status, response)
			require.Contains(t, response, "no create_request")
		}
	})
}

// JSON within its own limit can hold a message that is beyond the limit of gRPC.
func TestMessageOfAStreamIsTooLarge(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		a := newAsker(t, false)
		status, response, _ := a.do("POST", "/v3/watch", `{"create_request":{"key":"`+strings.Repeat("A", 3_000_000)+`"}}`)
		require.Equal(t, 400, status, response)
		require.Contains(t, response, "larger than --max-request-bytes allows")
	})
}

func TestClientThatSendsEverythingFirstGetsTheError(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		a := newAsker(t, false, func(c *server.Config) { c.MaxRequestBytes = 10_000 })
		conn, err := memnet.Dial(t.Context(), a.addr)
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
		body := strings.Repeat(" ", 12<<20)
		_, err = fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		require.NoError(t, err)
		response, err := io.ReadAll(conn)
		require.NoError(t, err)
		require.Contains(t, string(response), http.StatusText(http.StatusBadRequest))
	})
}
