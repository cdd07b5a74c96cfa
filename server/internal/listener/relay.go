package listener

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
)

const (
	// frameBytes is the size of an HTTP/2 frame's payload that every peer accepts.
	frameBytes = 16 << 10
	// relayWindowBytes is how much of a response a relay takes from gRPC before its client does.
	relayWindowBytes = 64 << 10
	// upstreamWindowBytes is the same for all responses of a connection.
	upstreamWindowBytes = 1 << 30
	// abandonedMax is how many calls may be abandoned on an upstream before it is replaced. When a call is canceled just as its
	// response arrives, net/http's client never returns the window that the response has taken. This keeps that loss to a quarter.
	abandonedMax = upstreamWindowBytes / 4 / relayWindowBytes

	statusHeader  = "Grpc-Status"
	messageHeader = "Grpc-Message"
)

var relayBuffers = sync.Pool{New: func() any { return new([frameBytes]byte) }}

// relay forwards the gRPC calls of a connection that net/http serves to the gRPC server, over a connection within the
// process. Flow control, the server's options and its graceful stop thus apply to them, which they would not with
// grpc.Server.ServeHTTP.
type relay struct {
	client *servedConn

	mu      sync.Mutex // protects current, and the counts of every upstream
	current *upstream  // takes new calls; nil if there is none
}

// upstream is a relay's connection to the gRPC server.
type upstream struct {
	conn      *http.ClientConn
	calls     int // in progress
	abandoned int // calls that have ended without a response
}

// relayedConn is the gRPC server's end of a relay. It has the addresses and the TLS state of the client's connection.
type relayedConn struct {
	net.Conn
	client *servedConn
}

func (c relayedConn) LocalAddr() net.Addr  { return c.client.LocalAddr() }
func (c relayedConn) RemoteAddr() net.Addr { return c.client.RemoteAddr() }

// acquire returns the upstream for one call, which must release it. It makes a new one if the last was replaced, or closed as idle.
func (r *relay) acquire(ctx context.Context) (*upstream, error) {
	s := r.client.server
	if s.held.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, s.cfg.HandshakeTimeout)
		defer cancel()
		select {
		case <-s.held.Done():
		case <-limited.Done():
			return nil, limited.Err()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil || r.current.conn.Err() != nil {
		conn, err := connectUpstream(r.client.ctx, r.dial)
		if err != nil {
			return nil, err
		}
		r.current = &upstream{conn: conn}
	}
	r.current.calls++
	return r.current, nil
}

// release ends a call. An upstream that has been replaced is closed with its last call, so the client notices nothing.
func (r *relay) release(u *upstream, responded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u.calls--
	if !responded {
		u.abandoned++
	}
	if u == r.current && u.abandoned >= abandonedMax {
		r.current = nil
	}
	if u != r.current && u.calls == 0 {
		_ = u.conn.Close()
	}
}

// connectUpstream starts an HTTP/2 client on the connection that dial returns.
func connectUpstream(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error)) (*http.ClientConn, error) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := http.Transport{
		Protocols: &protocols, DisableCompression: true, DialContext: dial,
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: relayWindowBytes, MaxReceiveBufferPerConnection: upstreamWindowBytes},
	}
	return transport.NewClientConn(ctx, "http", "relay:80")
}

// dial gives the gRPC server a connection that ends with the client's at the latest.
func (r *relay) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := pipe()
	stop := context.AfterFunc(r.client.ctx, func() { _ = ours.Close() })
	s := r.client.server
	relayed := s.newConn(relayedConn{theirs, r.client}, func(*servedConn) { stop() })
	relayed.slot = r.client.slot
	s.toGRPC.pass(grpcConn{relayed})
	return ours, nil
}

// ServeHTTP forwards one call.
func (r *relay) ServeHTTP(w http.ResponseWriter, in *http.Request) {
	u, err := r.acquire(in.Context())
	if err != nil {
		failCall(w, codes.Unavailable, "latchkey: the member is starting or stopping")
		return
	}
	out := in.WithContext(in.Context())
	out.URL = &url.URL{Scheme: "http", Host: "relay", Path: in.URL.Path}
	response, err := u.conn.RoundTrip(out)
	defer r.release(u, err == nil)
	if err != nil {
		code, text := interrupted(err)
		// An upstream is also unavailable while all its streams are in use, which must not turn a cancellation into a GOAWAY.
		if code == codes.Unavailable && in.Context().Err() == nil && u.conn.Available() == 0 { // gRPC has sent GOAWAY
			w.Header().Set("Connection", "close")
		}
		failCall(w, code, text)
		return
	}
	defer func() { _ = response.Body.Close() }()
	header := callHeader(w)
	maps.Copy(header, response.Header)
	w.WriteHeader(response.StatusCode)
	if response.Header.Get(statusHeader) != "" {
		return // Trailers-Only: without a flush, the headers end the stream
	}
	if err := copyMessages(w, response.Body); err != nil {
		code, text := interrupted(err)
		response.Trailer = http.Header{statusHeader: {strconv.Itoa(int(code))}, messageHeader: {text}}
	}
	for name, values := range response.Trailer {
		header[http.TrailerPrefix+name] = values
	}
}

// warnOfProxy logs the first relayed call of etcd's Go client. Without a proxy, grpc-go's calls are not relayed.
func (s *Server) warnOfProxy(call *http.Request) {
	if call.Header.Get("Client-Api-Version") == "" || !strings.Contains(call.UserAgent(), "grpc-go/") {
		return
	}
	s.proxyWarning.Do(func() {
		s.cfg.Logger.Warn("etcd's client connects through an HTTP/2 proxy; behind HAProxy's mode http it can apply a write twice: use a TCP proxy",
			"from", call.RemoteAddr)
	})
}

// copyMessages sends the response's headers, and then each part of body as soon as it is read.
func copyMessages(w http.ResponseWriter, body io.Reader) error {
	buf, _ := relayBuffers.Get().(*[frameBytes]byte)
	defer relayBuffers.Put(buf)
	for control := http.NewResponseController(w); ; {
		if err := control.Flush(); err != nil {
			return err
		}
		n, readErr := body.Read(buf[:])
		if _, err := w.Write(buf[:n]); err != nil {
			return err
		}
		if errors.Is(readErr, io.EOF) {
			return nil
		} else if readErr != nil {
			return readErr
		}
	}
}

// interrupted returns the status of a call that gRPC ended without one. It cancels a stream only at its deadline.
func interrupted(err error) (codes.Code, string) {
	if reset, ok := errors.AsType[http2.StreamError](err); ok && reset.Code == http2.ErrCodeCancel {
		return codes.DeadlineExceeded, context.DeadlineExceeded.Error()
	}
	return codes.Unavailable, "latchkey: the member closed the stream"
}

// callHeader returns the headers of a gRPC response, without those that net/http would add. Package client takes a Date
// for the sign of a proxy.
func callHeader(w http.ResponseWriter) http.Header {
	h := w.Header()
	h["Date"], h["Content-Length"] = nil, nil
	return h
}

// failCall responds to a gRPC call with a status. text is printable ASCII without "%", which needs no encoding.
func failCall(w http.ResponseWriter, code codes.Code, text string) {
	h := callHeader(w)
	h.Set("Content-Type", "application/grpc")
	h.Set(statusHeader, strconv.Itoa(int(code)))
	h.Set(messageHeader, text)
}
