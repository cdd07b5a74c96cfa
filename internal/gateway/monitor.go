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
	"slices"
	"sync"
	"time"
)

// probeBodyBytes is how much of a probe's response is read.
const probeBodyBytes = 4 << 10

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
	results, reasons := make([]health, len(members)), make([]error, len(members))
	var wg sync.WaitGroup
	for i, each := range members {
		wg.Go(func() { results[i], reasons[i] = m.probe(ctx, each) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return
	}
	for i, each := range members {
		switch changed := results[i] != each.health; {
		case changed && results[i] == ready:
			m.cfg.Logger.Info("member is ready", "endpoint", each.address)
		case changed || !each.probed && results[i] != ready:
			m.cfg.Logger.Warn("member is not ready", "endpoint", each.address, "err", reasons[i])
		}
	}
	m.anyReady = slices.Contains(results, ready)
	m.members.record(results)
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
func (m *monitor) probe(ctx context.Context, e member) (health, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*m.cfg.DialTimeout)
	defer cancel()
	verify := !m.cfg.TLS.InsecureSkipVerify
	useTLS := verify || e.scheme == "https"
	r := m.get(ctx, e.endpoint, useTLS)
	if !useTLS && e.scheme == "" && r.connected && (r.status == 0 || r.status == http.StatusBadRequest) {
		r = m.get(ctx, e.endpoint, true)
	}
	var badCertificate *tls.CertificateVerificationError
	switch {
	case errors.As(r.err, &badCertificate), verify && !r.verified && e.health == untrusted:
		return untrusted, r.err
	case r.status == http.StatusServiceUnavailable:
		return unready, fmt.Errorf("/readyz responds %d", r.status)
	case r.status == 0 && (!r.connected || ctx.Err() != nil):
		return unready, r.err
	default:
		return ready, nil
	}
}

// probeResult is how far one request got.
type probeResult struct {
	connected bool
	verified  bool // the member's certificate was accepted
	status    int  // 0 without a response
	err       error
}

func (m *monitor) get(ctx context.Context, e endpoint, useTLS bool) (r probeResult) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, e.network, e.address)
	if err != nil {
		return probeResult{err: err}
	}
	r.connected = true
	defer conn.Close()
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
		_ = response.Body.Close()
	}
	return r
}
