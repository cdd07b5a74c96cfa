package listener

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// firstRequestTimeout is how long an HTTP/2 connection may be idle before it is taken for gRPC. Other clients
	// connect only when they have a request to send.
	firstRequestTimeout = time.Second
	// sniffBytesMax limits what is read before the choice is made.
	sniffBytesMax = 2 * HeaderBytesMax
	// headerTableBytes is HTTP/2's initial size of the HPACK table.
	headerTableBytes = 4096
)

type protocol int

const (
	protocolHTTP1 protocol = iota
	protocolHTTP2
	protocolGRPC
)

// sniff reads up to the first request's headers, and leaves all of it to be read again.
//
// A gRPC client sends no request before it has the server's SETTINGS, so sniff sends a SETTINGS frame of its own. The
// server that takes over sends another, which HTTP/2 allows. The frame is withheld until held ends, or the client shows
// that it does not wait for it.
func sniff(held context.Context, c *conn, timeout time.Duration, maxStreams uint32) (protocol, error) {
	var read bytes.Buffer
	in := io.TeeReader(io.LimitReader(c.Conn, sniffBytesMax), &read)
	defer func() {
		c.unread = read.Bytes()
		_ = c.SetDeadline(time.Time{}) // the next read reports a broken connection
	}()
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return 0, err
	}
	for buf := make([]byte, len(http2.ClientPreface)); read.Len() < len(buf); {
		if _, err := in.Read(buf[read.Len():]); err != nil {
			return 0, err
		}
		if !strings.HasPrefix(http2.ClientPreface, read.String()) {
			return protocolHTTP1, nil
		}
	}
	framer := http2.NewFramer(c.Conn, in)
	framer.ReadMetaHeaders, framer.MaxHeaderListSize = hpack.NewDecoder(headerTableBytes, nil), HeaderBytesMax
	framer.SetMaxReadFrameSize(HeaderBytesMax)
	greet := sync.OnceValue(func() error {
		if err := framer.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: maxStreams}); err != nil {
			return err
		}
		return c.SetReadDeadline(time.Now().Add(min(timeout, firstRequestTimeout)))
	})
	stop := context.AfterFunc(held, func() { _ = greet() }) // the call below waits for it, and returns its error
	p, err := firstRequest(framer)
	switch {
	case !stop() || p == protocolHTTP2:
		return p, greet()
	case err != nil:
		return 0, err
	}
	return p, nil
}

// firstRequest returns the protocol of an HTTP/2 connection. After a timeout or any other error that is gRPC, whose server
// then meets the same bytes and reports what is wrong with them.
func firstRequest(framer *http2.Framer) (protocol, error) {
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return protocolGRPC, err
		}
		if headers, ok := frame.(*http2.MetaHeadersFrame); ok {
			if slices.ContainsFunc(headers.RegularFields(), isGRPC) {
				return protocolGRPC, nil
			}
			return protocolHTTP2, nil
		}
	}
}

func isGRPC(f hpack.HeaderField) bool {
	return f.Name == "content-type" && strings.HasPrefix(strings.ToLower(f.Value), "application/grpc")
}

// ackFilter drops the client's acknowledgement of sniff's SETTINGS frame. net/http ends a connection on an
// acknowledgement that it does not expect; grpc-go ignores it.
type ackFilter struct {
	in      io.Reader
	header  []byte // of the current frame, as far as it has not been passed on
	payload int64  // bytes of the current frame that remain to be passed on
	done    bool
}

func newAckFilter(in io.Reader) *ackFilter {
	return &ackFilter{in: in, payload: int64(len(http2.ClientPreface))}
}

func (f *ackFilter) Read(p []byte) (int, error) {
	if !f.done && len(f.header) == 0 && f.payload == 0 {
		var raw bytes.Buffer
		h, err := http2.ReadFrameHeader(io.TeeReader(f.in, &raw))
		if err != nil {
			return 0, err
		}
		if f.done = h.Type == http2.FrameSettings && h.Flags.Has(http2.FlagSettingsAck) && h.Length == 0; !f.done {
			f.header, f.payload = raw.Bytes(), int64(h.Length)
		}
	}
	switch {
	case f.done:
		return f.in.Read(p)
	case len(f.header) > 0:
		n := copy(p, f.header)
		f.header = f.header[n:]
		return n, nil
	}
	n, err := f.in.Read(p[:min(int64(len(p)), f.payload)])
	f.payload -= int64(n)
	return n, err
}
