// Package refuser is an HTTP/2 proxy for tests that forwards a request and then tells the client REFUSED_STREAM, as HAProxy
// does when it loses a reused connection to a server. It works on frames, so gRPC's own retries see the fault.
package refuser

import (
	"bytes"
	"io"
	"net"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// headerTableBytes is HTTP/2's initial size of the HPACK table.
const headerTableBytes = 4096

// Headers are those of a request, ":path" included.
type Headers map[string]string

// proxy is one connection.
type proxy struct {
	client, server net.Conn
	refuse         func(Headers) bool

	mu      sync.Mutex // protects streams
	streams map[uint32]Headers
}

// Wrap returns a client's connection to server, which must not use TLS. Before each frame of a response it calls refuse with
// the headers of the request, and resets the stream if that returns true. Its goroutines end when either side is closed.
func Wrap(server net.Conn, refuse func(Headers) bool) net.Conn {
	ours, theirs := net.Pipe()
	p := &proxy{client: ours, server: server, refuse: refuse, streams: make(map[uint32]Headers)}
	go p.run(p.forwardRequests)
	go p.run(p.forwardResponses)
	return theirs
}

// run closes both connections when forward fails, which is how the client and the server learn of that.
func (p *proxy) run(forward func() error) {
	_ = forward()
	_ = p.client.Close()
	_ = p.server.Close()
}

func (p *proxy) forwardRequests() error {
	if _, err := io.CopyN(p.server, p.client, int64(len(http2.ClientPreface))); err != nil {
		return err
	}
	var raw bytes.Buffer
	framer := http2.NewFramer(nil, io.TeeReader(p.client, &raw))
	framer.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return err
		}
		if request, ok := frame.(*http2.MetaHeadersFrame); ok {
			p.remember(request)
		}
		if _, err := raw.WriteTo(p.server); err != nil {
			return err
		}
	}
}

func (p *proxy) remember(request *http2.MetaHeadersFrame) {
	headers := make(Headers)
	for _, field := range request.Fields {
		headers[field.Name] = field.Value
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams[request.StreamID] = headers
}

// forwardResponses also forwards the frames of a stream that it has reset. The client needs them for its HPACK table and its
// flow control, and ignores their content.
func (p *proxy) forwardResponses() error {
	var raw bytes.Buffer
	framer := http2.NewFramer(p.client, io.TeeReader(p.server, &raw))
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return err
		}
		if p.refuses(frame.Header()) {
			if err := framer.WriteRSTStream(frame.Header().StreamID, http2.ErrCodeRefusedStream); err != nil {
				return err
			}
		}
		if _, err := raw.WriteTo(p.client); err != nil {
			return err
		}
	}
}

// refuses reports whether the stream of a server's frame is to be reset before that frame.
func (p *proxy) refuses(frame http2.FrameHeader) bool {
	if frame.Type != http2.FrameHeaders && frame.Type != http2.FrameData {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	request, open := p.streams[frame.StreamID]
	refused := open && p.refuse(request)
	if refused || frame.Flags.Has(http2.FlagHeadersEndStream) {
		delete(p.streams, frame.StreamID)
	}
	return refused
}
