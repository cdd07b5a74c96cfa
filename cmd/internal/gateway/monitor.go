package gateway

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// probeBodyBytes is how much of a probe's response is read.
const probeBodyBytes = 4 << 10

// tooManyConnections begins the response of a member that is at a connection limit. Only this text tells it from
// that of an unready member, so probe turns it into the health full.
const tooManyConnections = "latchkey: too many connections"

// monitor keeps the pool's endpoints and their health up to date. One goroutine owns it.
type monitor struct {
	cfg     Config
	members *pool
	parse   func(context.Context, []string) ([]endpoint, error)

	anyReady    bool
	refreshed   time.Time
	lastFailure string // of Discover, so that it is logged once
}

func (m *monitor) round(ctx context.Context) {
	if m.cfg.Discover != nil && (!m.anyReady || time.Since(m.refreshed) >= m.cfg.RefreshInterval) {
		m.refresh(ctx)
	}
	members := m.members.all()
	verdicts := make([]verdict, len(members))
	var wg sync.WaitGroup
	for i, each := range members {
		wg.Go(func() { verdicts[i] = m.probe(ctx, each) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return
	}
	for i, v := range verdicts {
		switch before := members[i]; {
		case before.probed && before.health == v.health:
		case v.health != ready:
			m.cfg.Logger.Warn("member is not ready", "endpoint", before.address, "err", v.err)
		case v.err != nil:
			m.cfg.Logger.Warn("member is up, but does not report its health; if it requires a client certificate, set cert-file and key-file",
				"endpoint", before.address, "err", v.err)
		default:
			m.cfg.Logger.Info("member is ready", "endpoint", before.address)
		}
	}
	m.anyReady = m.members.record(verdicts)
}

func (m *monitor) refresh(ctx context.Context) {
	m.refreshed = time.Now()
	found, err := m.cfg.Discover(ctx)
	if err == nil {
		var endpoints []endpoint
		if endpoints, err = m.parse(ctx, found); len(endpoints) > 0 {
			m.members.set(endpoints)
		}
	}
	failure := ""
	if err != nil && ctx.Err() == nil {
		if failure = err.Error(); failure != m.lastFailure {
			m.cfg.Logger.Warn("cannot discover all members", "err", err)
		}
	}
	m.lastFailure = failure
}

// probe asks a member whether it is ready. A member that responds in any other way than "not ready" counts as ready: it
// may serve gRPC only, or demand a client certificate.
func (m *monitor) probe(ctx context.Context, e member) verdict {
	timeout := 2 * m.cfg.DialTimeout
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	verify := !m.cfg.TLS.InsecureSkipVerify
	useTLS := verify || e.scheme == "https" || e.speaksTLS
	r := m.get(ctx, e.endpoint, useTLS)
	if !useTLS && e.scheme == "" && r.connected && (r.status == 0 || r.status == http.StatusBadRequest) {
		r = m.get(ctx, e.endpoint, true)
	}
	v := verdict{health: ready, speaksTLS: r.verified, err: r.err}
	var badCertificate *tls.CertificateVerificationError
	switch {
	case errors.As(r.err, &badCertificate), verify && !r.verified && e.health == untrusted:
		v.health = untrusted
	case strings.HasPrefix(r.body, tooManyConnections):
		v.health, v.err = full, errors.New(r.body)
	case r.status == http.StatusServiceUnavailable:
		v.health, v.err = unready, fmt.Errorf("/readyz responds %d", r.status)
	case r.status == 0 && ctx.Err() != nil:
		v.health, v.err = unready, fmt.Errorf("no response within %s", timeout)
	case !r.connected:
		v.health = unready
	}
	return v
}

// probeResult is how far one request got.
type probeResult struct {
	connected bool
	verified  bool // the member's certificate was accepted
	status    int  // 0 without a response
	body      string
	err       error
}

func (m *monitor) get(ctx context.Context, e endpoint, useTLS bool) (r probeResult) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, e.network, e.address)
	if err != nil {
		return probeResult{err: err}
	}
	r.connected = true
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	target := &url.URL{Host: e.address, Path: "/readyz"}
	if e.network != "tcp" {
		target.Host = "localhost"
	}
	var stream io.ReadWriter = conn
	if useTLS {
		conf := m.cfg.TLS.Clone()
		conf.ServerName = cmp.Or(conf.ServerName, target.Hostname())
		conf.VerifyConnection = func(tls.ConnectionState) error { // runs after the chain was verified
			r.verified = true
			return nil
		}
		stream = tls.Client(conn, conf)
	}
	request := &http.Request{Method: http.MethodGet, URL: target, Close: true}
	if r.err = request.Write(stream); r.err != nil {
		return r
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(stream, probeBodyBytes)), request)
	if r.err = err; err == nil {
		r.status = response.StatusCode
		body, _ := io.ReadAll(response.Body) // without it, the status decides
		r.body = strings.TrimSpace(string(body))
		_ = response.Body.Close()
	}
	return r
}
