// Package push posts jobs and messages to an HTTP handler, as CloudEvents.
//
// Invariants:
//  1. No error contains the URL's user, password, path or query: errors are logged and stored with the job.
//  2. Requests go to the URL's host and nowhere else. Redirects are not followed. Proxies are not used, because they
//     would turn a refused connection into a response, and so into a failed attempt.
//  3. An event that always breaks its connection fails, at the latest in its second Post.
package push

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	dialTimeout = 5 * time.Second
	// A request that times out without a connection has found the handler unreachable only if it had this long.
	dialTimeMin = time.Second
	// probeSilence is how long the connection of a probe must stay open.
	probeSilence = 100 * time.Millisecond
	idleTimeout  = 90 * time.Second
	idleMax      = 4096 // connections; the largest concurrency of a queue

	// The status decides an attempt, so the body is read only within these limits.
	bodyBytesMax = 64 << 10
	bodyTimeout  = 500 * time.Millisecond
	errorBodyMax = 512

	// Retry-After is limited to this range, so that it causes no busy loop and parks no job for years.
	retryAfterMin = time.Second
	retryAfterMax = time.Hour

	suspectsMax = 4096
)

// ErrUnreachable means that no connection to the handler could be made.
var ErrUnreachable = errors.New("handler is unreachable")

// errHungUp means that the connection broke after a request was begun.
var errHungUp = errors.New("no response from the handler")

// errClosesAtOnce means that a connection was closed before anything was sent.
var errClosesAtOnce = errors.New("it closes connections at once")

// StatusError is a response other than 2xx.
type StatusError struct {
	Code       int
	RetryAfter time.Duration // zero unless the status is 429 or 503 and has a valid Retry-After
	Body       string        // the start of it
}

func (e *StatusError) Error() string {
	status := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", e.Code, http.StatusText(e.Code)))
	if e.Body == "" {
		return status
	}
	return status + ": " + e.Body
}

// Endpoint is a handler's URL. It is safe for concurrent use.
type Endpoint struct {
	url           *url.URL
	addr          string
	dial          func(ctx context.Context, network, addr string) (net.Conn, error) // includes the TLS handshake
	pooled, fresh *http.Transport

	mu       sync.Mutex
	suspects map[string]bool // ids of events after which the handler was gone
}

// New returns the endpoint of an http or https URL, without connecting to it.
func New(rawURL string) (*Endpoint, error) {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, errors.New("must have the form http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH")
	}
	dialer, port := &net.Dialer{Timeout: dialTimeout}, "80"
	e := &Endpoint{url: u, dial: dialer.DialContext, suspects: make(map[string]bool)}
	if u.Scheme == "https" {
		e.dial, port = (&tls.Dialer{NetDialer: dialer}).DialContext, "443"
	}
	if u.Port() != "" {
		port = u.Port()
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return nil, errors.New("must have a port from 1 to 65535")
	}
	e.addr = net.JoinHostPort(u.Hostname(), port)
	e.pooled = &http.Transport{
		DialContext: e.connect, DialTLSContext: e.connect, DisableCompression: true, MaxIdleConnsPerHost: idleMax, IdleConnTimeout: idleTimeout,
	}
	e.fresh = &http.Transport{DialContext: e.connect, DialTLSContext: e.connect, DisableCompression: true, DisableKeepAlives: true}
	return e, nil
}

// SetDial replaces how connections are made, with their TLS handshake. It must be called before any other method.
func (e *Endpoint) SetDial(dial func(ctx context.Context, addr string) (net.Conn, error)) {
	e.dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) }
}

func (e *Endpoint) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	return e.dial(ctx, network, addr)
}

// Close closes the connections that are kept alive.
func (e *Endpoint) Close() { e.pooled.CloseIdleConnections() }

// Probe connects to the handler without sending a request. Its error matches [ErrUnreachable]. A port that closes the
// connection at once is unreachable too: a TCP proxy does so while nothing is behind it.
func (e *Endpoint) Probe(ctx context.Context) error {
	conn, err := e.dial(ctx, "tcp", e.addr)
	if err != nil {
		return e.unreachable(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetReadDeadline(time.Now().Add(probeSilence)) // it fails only for a closed connection, and then the read does too
	_, err = conn.Read(make([]byte, 1))
	if timeout, ok := errors.AsType[net.Error](err); err == nil || ok && timeout.Timeout() {
		return nil
	}
	return e.unreachable(fmt.Errorf("%w: %w", errClosesAtOnce, err))
}

func (e *Endpoint) unreachable(err error) error {
	return fmt.Errorf("%w at %s: %w", ErrUnreachable, e.addr, err)
}

// Post sends an event, and returns nil after a 2xx response. Errors include [*StatusError], [ErrUnreachable] and the
// cause of ctx.
//
// A connection that was kept alive can break because a restarting handler has closed it, or because the event has
// crashed the handler. Post cannot tell, so it sends the event again on a new connection. If there is none to be had,
// or the port closes each at once, the handler is unreachable, and the event's next Post uses a new one from the start.
func (e *Endpoint) Post(ctx context.Context, event Event) error {
	suspect := e.swapSuspect(event.ID, false)
	var stale bool
	var err error
	if !suspect {
		stale, err = e.send(ctx, e.pooled, event)
	}
	if suspect || stale {
		_, err = e.send(ctx, e.fresh, event)
		e.swapSuspect(event.ID, errors.Is(err, ErrUnreachable))
	}
	if !suspect && errors.Is(err, errHungUp) {
		if down := e.Probe(ctx); errors.Is(down, errClosesAtOnce) {
			e.swapSuspect(event.ID, true)
			return down
		}
	}
	return err
}

func (e *Endpoint) swapSuspect(id string, suspect bool) (was bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	was = e.suspects[id]
	delete(e.suspects, id)
	if suspect {
		if len(e.suspects) == suspectsMax { // other workers have taken most of them
			clear(e.suspects)
		}
		e.suspects[id] = true
	}
	return was
}

// send makes one request. stale reports that a connection that was used before has broken without a response.
func (e *Endpoint) send(ctx context.Context, transport *http.Transport, event Event) (stale bool, err error) {
	var conn *httptrace.GotConnInfo // GotConn is called on this goroutine
	requesting, abort := context.WithCancel(ctx)
	defer abort()
	traced := httptrace.WithClientTrace(requesting, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { conn = &info }})
	req, err := http.NewRequestWithContext(traced, http.MethodPost, "", bytes.NewReader(event.Data))
	if err != nil {
		return false, err
	}
	req.URL, req.Header = e.url, event.header()
	if user := e.url.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	began := time.Now()
	resp, err := transport.RoundTrip(req)
	switch {
	case err == nil:
		defer time.AfterFunc(bodyTimeout, abort).Stop()
		return false, judge(resp)
	case conn == nil && (ctx.Err() == nil || time.Since(began) >= dialTimeMin):
		return false, e.unreachable(err)
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	}
	return conn.Reused, fmt.Errorf("%w: %w", errHungUp, err)
}

// judge closes a response, and returns a [*StatusError] unless it is a success.
func judge(resp *http.Response) error {
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, bodyBytesMax)) // to its end if possible, which keeps the connection
	if resp.StatusCode/100 == 2 {
		return nil
	}
	err := &StatusError{Code: resp.StatusCode, Body: strings.TrimSpace(strings.ToValidUTF8(string(body[:min(len(body), errorBodyMax)]), "?"))}
	if err.Code == http.StatusTooManyRequests || err.Code == http.StatusServiceUnavailable {
		err.RetryAfter = retryAfter(resp.Header)
	}
	down := err.Code == http.StatusBadGateway || err.Code == http.StatusServiceUnavailable
	if down && err.RetryAfter == 0 && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") { // as a proxy's error page
		return fmt.Errorf("%w (a proxy whose handler is down must respond with 503 and Retry-After, or attempts are used)", err)
	}
	return err
}

// retryAfter reads seconds or a date, and returns zero for anything else.
func retryAfter(h http.Header) time.Duration {
	seconds, err := strconv.ParseFloat(h.Get("Retry-After"), 64)
	if at, dateErr := http.ParseTime(h.Get("Retry-After")); dateErr == nil {
		now, err := http.ParseTime(h.Get("Date")) // the handler's clock may differ from ours
		if err != nil {
			now = time.Now()
		}
		seconds = at.Sub(now).Seconds()
	} else if valid := err == nil && seconds >= 0; !valid {
		return 0
	}
	return time.Duration(min(max(seconds, retryAfterMin.Seconds()), retryAfterMax.Seconds()) * float64(time.Second))
}
