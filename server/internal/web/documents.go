package web

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// documents is the body of a stream: one JSON document for each request.
//
// One goroutine of the generated handler decodes the documents, sends them, and then calls CloseSend. It would write any
// error, with parts of the document, to the process's log, and report nothing to the client. So that goroutine only ever
// sees io.EOF. The error stays here, until [quietStream.CloseSend] passes it to the service.
type documents struct {
	// Owned by that goroutine.
	r           io.ReadCloser
	left, limit int64
	count       int   // of the documents that were begun
	err         error // the status that ends the stream; nil if there is none

	memory Memory // nil if the whole body is paid for
	// The decoder keeps its buffer, so the largest document is charged until the end.
	parts, mostBytes, mostParts int64

	ended  atomic.Bool // r has no more
	failed atomic.Bool // err is set, and the goroutine reads r no longer
}

type documentsKey struct{}

// withDocuments returns a copy of r whose body is read as documents of at most limit bytes.
func withDocuments(r *http.Request, limit int64, memory Memory) (*http.Request, *documents) {
	d := &documents{r: r.Body, left: limit, limit: limit, memory: memory}
	r = r.WithContext(context.WithValue(r.Context(), documentsKey{}, d))
	r.Body = d
	return r, d
}

// documentsOf returns the body of the request that ctx belongs to, or nil if that body is no stream.
func documentsOf(ctx context.Context) *documents {
	d, _ := ctx.Value(documentsKey{}).(*documents)
	return d
}

func (d *documents) Close() error { return d.r.Close() }

func (d *documents) Read(p []byte) (int, error) {
	if d.left <= 0 {
		return 0, d.invalid("it is larger than %d bytes, which is twice --max-request-bytes", d.limit)
	}
	n, err := d.r.Read(p[:min(int64(len(p)), d.left)])
	d.left -= int64(n)
	d.parts += countParts(p[:n])
	if err != nil {
		d.ended.Store(true)
	}
	if refusal := d.charge(); refusal != nil {
		return 0, refusal
	}
	return n, err
}

// charge pays for the current document, if it is the largest so far.
func (d *documents) charge() error {
	size := d.limit - d.left
	if d.memory == nil || size <= d.mostBytes && d.parts <= d.mostParts {
		return nil
	}
	d.mostBytes = max(d.mostBytes, size)
	d.mostParts = max(d.mostParts, d.parts)
	return d.memory.Resize(textWeight*d.mostBytes, d.mostParts)
}

// decode reads the next document into v, with a decoder that reads from d. Its only error is io.EOF.
func (d *documents) decode(decoder runtime.Decoder, v any) error {
	if d.err != nil {
		return io.EOF
	}
	d.count++
	err := decoder.Decode(v)
	_, isStatus := status.FromError(err)
	switch {
	case err == nil:
		d.left = d.limit
		d.parts = 0
		return nil
	case errors.Is(err, io.EOF): // the regular end
	case errors.Is(err, io.ErrUnexpectedEOF):
		d.fail(d.invalid("the body ends before the JSON is complete"))
	case isStatus: // from Read
		d.fail(err)
	default:
		d.fail(d.invalid("%v", err))
	}
	return io.EOF
}

// fail ends the documents with a status for the client.
func (d *documents) fail(err error) {
	d.err = err
	d.failed.Store(true)
}

// invalid returns the status that refuses the current document.
func (d *documents) invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, "latchkey: request %d of the stream is invalid: "+format, append([]any{d.count}, args...)...)
}
