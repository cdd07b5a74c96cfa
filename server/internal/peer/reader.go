package peer

import (
	"bufio"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"slices"
	"time"
)

// readBytes is how much is read at once: one system call brings many small frames.
const readBytes = 64 << 10

// reader cuts what arrives on a connection into frames. One goroutine owns it.
type reader struct {
	conn    net.Conn
	silence time.Duration // what arrives must not pause for longer; 0: it may
	limit   int           // of a body, besides that of its kind

	buffered *bufio.Reader // over Read
	header   [headerBytes]byte
	body     []byte    // reused
	deadline time.Time // the one that is set
}

func newReader(conn net.Conn, limit int) *reader {
	r := &reader{conn: conn, limit: limit}
	r.buffered = bufio.NewReaderSize(r, readBytes)
	return r
}

// line reads the text before the first newline, which must come within limit bytes.
func (r *reader) line(limit int) (string, error) {
	var text []byte
	for range limit {
		b, err := r.buffered.ReadByte()
		if err != nil || b == '\n' {
			return string(text), err
		}
		text = append(text, b)
	}
	return "", errStranger
}

// next returns the next frame. The body is valid until the next call. io.EOF is the connection's end between two frames.
func (r *reader) next() (frameKind, []byte, error) {
	if cap(r.body) > 2*frameSoftBytes { // of the rare message that is alone in its frame
		r.body = nil
	}
	if _, err := io.ReadFull(r.buffered, r.header[:]); err != nil {
		return 0, nil, err
	}
	kind, n, sum, err := parseHeader(r.header[:], r.limit)
	if err != nil {
		return 0, nil, err
	}
	r.body = slices.Grow(r.body[:0], n)[:n]
	switch _, err := io.ReadFull(r.buffered, r.body); {
	case errors.Is(err, io.EOF):
		return 0, nil, io.ErrUnexpectedEOF
	case err != nil:
		return 0, nil, err
	case crc32.Checksum(r.body, castagnoli) != sum:
		return 0, nil, errChecksum
	}
	return kind, r.body, nil
}

// Read reads from the connection. It moves the deadline, which is a timer, only once a quarter of its time has passed:
// until then silence is up to a quarter shorter than it may be.
func (r *reader) Read(p []byte) (int, error) {
	if r.silence > 0 && time.Until(r.deadline) <= r.silence*3/4 {
		r.deadline = time.Now().Add(r.silence)
		if err := r.conn.SetReadDeadline(r.deadline); err != nil {
			return 0, err
		}
	}
	n, err := r.conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errSilent
	}
	return n, err
}
