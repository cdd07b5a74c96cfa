package listener

import (
	"bytes"
	"io"
	"math"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// noticeTime is how long requests are still served after a notice, unless their client disconnects earlier.
const noticeTime = 100 * time.Millisecond

// noticeStream adds the first step of HTTP/2's graceful shutdown (RFC 9113, 6.8) to a connection of net/http: a GOAWAY that
// excludes no request. net/http sends only the final one. A proxy reports the calls that cross that frame as REFUSED_STREAM,
// which makes writes uncertain.
type noticeStream struct {
	io.ReadWriter

	mu       sync.Mutex // protects the rest, and is held over writes
	header   []byte     // of the next frame, while it is incomplete
	payload  int        // bytes that the current frame still lacks
	mayPause bool       // the current frame need not be followed by a particular one
	wanted   bool       // a notice is due
	goneAway bool       // a GOAWAY has been sent; a later one must not name a higher stream
}

func (s *noticeStream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.ReadWriter.Write(p)
	if err != nil {
		return n, err
	}
	s.follow(p)
	return n, s.sendIfDue()
}

// notify sends the notice now, or after the next write that ends with a frame.
func (s *noticeStream) notify() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = true
	return s.sendIfDue()
}

func (s *noticeStream) sendIfDue() error {
	betweenFrames := len(s.header) == 0 && s.payload == 0 && s.mayPause
	if !s.wanted || s.goneAway || !betweenFrames {
		return nil
	}
	s.goneAway = true
	return http2.NewFramer(s.ReadWriter, nil).WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil)
}

// follow keeps track of where frames end.
func (s *noticeStream) follow(written []byte) {
	for len(written) > 0 {
		n := min(s.payload, len(written))
		s.payload -= n
		written = written[n:]

		n = min(frameHeaderBytes-len(s.header), len(written))
		s.header = append(s.header, written[:n]...)
		written = written[n:]
		if len(s.header) == frameHeaderBytes {
			s.beginFrame()
		}
	}
}

func (s *noticeStream) beginFrame() {
	h, _ := http2.ReadFrameHeader(bytes.NewReader(s.header)) // it has all the bytes
	s.header = s.header[:0]
	s.payload = int(h.Length)
	inHeaders := h.Type == http2.FrameHeaders || h.Type == http2.FrameContinuation
	s.mayPause = !inHeaders || h.Flags.Has(http2.FlagHeadersEndHeaders)
	if h.Type == http2.FrameGoAway {
		s.goneAway = true
	}
}
