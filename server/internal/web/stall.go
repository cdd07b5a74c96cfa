package web

import (
	"net/http"
	"slices"
	"time"
)

// A client that does not take stallBytes of a unary response within stallTimeout loses the response.
const (
	stallBytes   = 64 << 10
	stallTimeout = 20 * time.Second
)

// stallWriter gives up on an HTTP/2 response that is not read, so that its memory is returned. The listener does that only
// for a whole connection, which goes on while one of its streams is blocked.
type stallWriter struct{ http.ResponseWriter }

func (w stallWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w stallWriter) Write(p []byte) (n int, err error) {
	rc := http.NewResponseController(w.ResponseWriter)
	for part := range slices.Chunk(p, stallBytes) {
		_ = rc.SetWriteDeadline(time.Now().Add(stallTimeout)) // the last one covers the flush after the handler
		written, err := w.ResponseWriter.Write(part)
		n += written
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
