package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// bufferBytes is how much can be written and unread before a write blocks. It is about Linux's limit for TCP.
const bufferBytes = 4 << 20

// conn is one end of a connection. Unlike net.Pipe and gRPC's bufconn, it has TCP's addresses and errors, and a
// buffer that grows on demand.
type conn struct {
	local, remote net.Addr
	in, out       *stream
}

func newConnPair(from, to net.Addr) (dialed, accepted *conn) {
	requests := newStream()
	responses := newStream()
	dialed = &conn{local: from, remote: to, in: responses, out: requests}
	accepted = &conn{local: to, remote: from, in: requests, out: responses}
	return dialed, accepted
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(p []byte) (int, error)  { return c.in.read(p) }
func (c *conn) Write(p []byte) (int, error) { return c.out.write(p) }

func (c *conn) Close() error {
	c.in.update(func() { c.in.reader.closed = true })
	return c.CloseWrite()
}

func (c *conn) CloseWrite() error {
	c.out.update(func() { c.out.writer.closed = true })
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.reader.deadline = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.update(func() { c.out.writer.deadline = t })
	return nil
}

// stream is one direction of a connection.
type stream struct {
	mu             sync.Mutex // protects the fields below
	changed        sync.Cond
	unread         bytes.Buffer
	reader, writer side
}

// side is the state of a stream's reader or writer.
type side struct {
	closed   bool
	deadline time.Time
}

// check returns why the side cannot do op now.
func (s side) check(op string) error {
	switch {
	case s.closed:
		return &net.OpError{Op: op, Net: "tcp", Err: net.ErrClosed}
	case !s.deadline.IsZero() && !time.Now().Before(s.deadline):
		return &net.OpError{Op: op, Net: "tcp", Err: os.ErrDeadlineExceeded}
	}
	return nil
}

func newStream() *stream {
	s := new(stream)
	s.changed.L = &s.mu
	return s
}

// update calls change with the lock held, and wakes the reader and the writer.
func (s *stream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// wait releases the lock until the stream changes or the deadline passes.
func (s *stream) wait(deadline time.Time) {
	if !deadline.IsZero() {
		timer := time.AfterFunc(time.Until(deadline), func() { s.update(func() {}) })
		defer timer.Stop()
	}
	s.changed.Wait()
}

func (s *stream) read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		if err := s.reader.check("read"); err != nil {
			return 0, err
		}
		if s.unread.Len() > 0 || len(p) == 0 {
			s.changed.Broadcast()
			return s.unread.Read(p)
		}
		if s.writer.closed {
			return 0, io.EOF
		}
		s.wait(s.reader.deadline)
	}
}

func (s *stream) write(p []byte) (written int, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		if err := s.writer.check("write"); err != nil {
			return written, err
		}
		if s.reader.closed {
			return written, &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
		}
		if n := min(len(p)-written, bufferBytes-s.unread.Len()); n > 0 {
			s.unread.Write(p[written : written+n])
			written += n
			s.changed.Broadcast()
		}
		if written == len(p) {
			return written, nil
		}
		s.wait(s.writer.deadline)
	}
}
