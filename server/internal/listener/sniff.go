package listener

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// sniffBytesMax limits what is read before the choice is made.
	sniffBytesMax = 2 * HeaderBytesMax
	// headerTableBytes is HTTP/2's initial size of the HPACK table.
	headerTableBytes = 4096
	// settingTrueBinary is a setting that only gRPC's C core sends (gRFC G1).
	settingTrueBinary http2.SettingID = 0xfe03
)

// sniffer reads a connection up to the headers of its first request, and leaves that to be read again.
//
// A gRPC client sends no request before it has the server's SETTINGS, so the sniffer greets it: it sends a SETTINGS frame
// and acknowledges the client's. The server that takes over does both again, and a greetedConn drops the extra
// acknowledgement in each direction.
type sniffer struct {
	cfg    *Config
	conn   *servedConn
	read   bytes.Buffer
	framer *http2.Framer
	greet  func() error // only the first call has an effect
	// general is set if the client may send plain HTTP whatever its first request is. Proxies and HTTP libraries disable
	// server push, which grpc-go does not bother to do.
	general bool
	pinged  time.Time
}

// sniff reports whether c will carry only gRPC. It withholds the greeting until held ends, or the client shows that it
// does not wait for it. It fails if ctx ends, or if no request comes within IdleTimeout.
func sniff(ctx, held context.Context, c *servedConn, cfg *Config) (onlyGRPC bool, err error) {
	s := &sniffer{cfg: cfg, conn: c}
	in := io.TeeReader(io.LimitReader(c.Conn, sniffBytesMax), &s.read)
	defer func() {
		c.unread = s.read.Bytes()
		_ = c.SetDeadline(time.Time{}) // the next read reports a broken connection
	}()
	if err := c.SetDeadline(time.Now().Add(cfg.HandshakeTimeout)); err != nil {
		return false, err
	}
	for buf := make([]byte, len(http2.ClientPreface)); s.read.Len() < len(buf); {
		if _, err := in.Read(buf[s.read.Len():]); err != nil {
			return false, err
		}
		if !strings.HasPrefix(http2.ClientPreface, s.read.String()) {
			return false, nil
		}
	}
	s.framer = http2.NewFramer(c.Conn, in)
	s.framer.ReadMetaHeaders, s.framer.MaxHeaderListSize = hpack.NewDecoder(headerTableBytes, nil), HeaderBytesMax
	s.framer.SetMaxReadFrameSize(HeaderBytesMax)
	if err := s.readSettings(); err != nil {
		return false, err
	}
	return s.await(ctx, held)
}

// readSettings reads the frame that ends the client's preface.
func (s *sniffer) readSettings() error {
	frame, err := s.framer.ReadFrame()
	if err != nil {
		return err
	}
	settings, ok := frame.(*http2.SettingsFrame)
	if !ok {
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	push, stated := settings.Value(http2.SettingEnablePush)
	_, core := settings.Value(settingTrueBinary)
	s.general = stated && push == 0 && !core
	return nil
}

// await greets the client when held ends, and waits for its first request.
func (s *sniffer) await(ctx, held context.Context) (onlyGRPC bool, err error) {
	if err := s.conn.SetDeadline(time.Now().Add(IdleTimeout)); err != nil {
		return false, err
	}
	s.greet = sync.OnceValue(func() error {
		s.conn.stream = newGreetedConn(&s.conn.conn)
		limit := http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: s.cfg.MaxStreams}
		// The HTTP server says so later, and this setting must not change after the first frame (RFC 9218, section 2.1).
		noPriorities := http2.Setting{ID: http2.SettingNoRFC7540Priorities, Val: 1}
		return errors.Join(s.framer.WriteSettings(limit, noPriorities), s.framer.WriteSettingsAck())
	})
	stopGreeting := context.AfterFunc(held, func() { _ = s.greet() })
	stopInterrupt := context.AfterFunc(ctx, func() { _ = s.conn.SetReadDeadline(time.Now()) })
	onlyGRPC, err = s.firstRequest()
	if !stopInterrupt() {
		err = os.ErrDeadlineExceeded
	}
	if stopGreeting() {
		return onlyGRPC, err
	}
	if err := s.greet(); err != nil { // waits for the call above
		return false, err
	}
	if os.IsTimeout(err) { // tell the client that it may repeat a request that is on its way
		_ = s.conn.SetWriteDeadline(time.Now().Add(time.Second))
		return false, errors.Join(err, s.framer.WriteGoAway(0, http2.ErrCodeNo, nil))
	}
	return onlyGRPC, nil // after any other error, the server meets the same bytes and reports what is wrong with them
}

// firstRequest reads frames until one shows which server the connection needs.
func (s *sniffer) firstRequest() (onlyGRPC bool, err error) {
	for {
		before := s.read.Len()
		frame, err := s.framer.ReadFrame()
		if err != nil {
			return !s.general, err
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			// Over TLS, where etcd serves both on any connection, the client must also name a gRPC library.
			library := s.conn.tlsState() == nil || strings.Contains(field(f, "user-agent"), "grpc-")
			return !s.general && library && isGRPC(field(f, "content-type")), nil
		case *http2.PingFrame:
			if f.IsAck() || time.Since(s.pinged) < s.cfg.KeepAlive.MinTime {
				return !s.general, nil // gRPC enforces the limit
			}
			s.pinged = time.Now()
			s.read.Truncate(before)
			if err := errors.Join(s.greet(), s.framer.WritePing(true, f.Data)); err != nil {
				return false, err
			}
		}
	}
}

func field(headers *http2.MetaHeadersFrame, name string) string {
	for _, f := range headers.RegularFields() {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

func isGRPC(contentType string) bool {
	return strings.HasPrefix(strings.ToLower(contentType), "application/grpc")
}
