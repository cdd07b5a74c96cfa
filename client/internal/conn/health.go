package conn

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A member that is silent for requestSilence with a request in flight, or for streamSilence with a stream open, gets a
// health check. Without a response within probeTimeout it counts as hung. Silence is measured every probeInterval.
const (
	requestSilence = time.Second
	streamSilence  = 2 * time.Second
	probeInterval  = time.Second
	probeTimeout   = time.Second
)

// textHung is the failure of an endpoint whose connection was closed after a failed health check.
const textHung = "the member is not responding"

// ExplainHang replaces gRPC's error for a closed connection if the client has closed it because the member hangs.
func (ep *Endpoint) ExplainHang(err error) error {
	code := status.Code(err)
	closed := code == codes.Canceled || code == codes.Unavailable
	if why := ep.failure.Load(); closed && why != nil && *why == textHung {
		return status.Error(codes.Unavailable, textHung)
	}
	return err
}

// supervise keeps one endpoint connected and detects a hung member. It runs until ctx is done.
func (p *Pool) supervise(ctx context.Context, ep *Endpoint) {
	log := p.cfg.Logger.With("endpoint", ep.name)
	for up := false; ctx.Err() == nil; {
		conn := ep.conn.Load()
		state := conn.GetState()
		if up && state != connectivity.Ready {
			up = false
			log.Info("connection lost")
		}
		switch state {
		case connectivity.Idle:
			conn.Connect()
		case connectivity.Ready:
			if !up {
				up = true
				log.Debug("connected")
				ep.failure.Store(nil)
				ep.Heard()
				p.verifyAhead(ep)
			}
			p.announce() // also after a reconnection too short to be seen here
		case connectivity.TransientFailure:
			ep.explain(ctx)
		}
		wait, cancel := context.WithTimeout(ctx, probeInterval)
		changed := conn.WaitForStateChange(wait, state)
		cancel()
		if !changed && state == connectivity.Ready && ep.hangs(ctx) {
			log.Warn("endpoint is not responding; closing its connection")
			ep.failure.Store(new(textHung))
			p.Leave(ep)
			ep.reset()
		}
	}
}

// verifyAhead checks a new connection in the background, so that a failover does not wait for that. Until some endpoint
// has a verdict it leaves that to the monitor, whose single login then serves all endpoints.
func (p *Pool) verifyAhead(ep *Endpoint) {
	if slices.ContainsFunc(p.all(), func(other *Endpoint) bool { return other.verdict.Load().generation != 0 }) {
		p.start(func() { _, _ = p.identity.verify(ep.ctx, ep, false, checkTimeout) }) // the verdict is the result
	}
}

// hangs reports whether a member that should have responded fails a health check, and sends nothing else meanwhile.
func (ep *Endpoint) hangs(ctx context.Context) bool {
	heardAt := ep.heardAt.Load()
	silent := time.Since(ep.created) - time.Duration(heardAt)
	asked := ep.requests.Load() > 0 && silent >= requestSilence
	waiting := ep.streams.Load() > 0 && silent >= streamSilence
	if !asked && !waiting {
		return false
	}
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := ep.checkHealth(probe)
	if ctx.Err() != nil {
		return false
	}
	if probe.Err() != nil || status.Code(err) == codes.DeadlineExceeded {
		return ep.heardAt.Load() == heardAt
	}
	ep.Heard() // an error is a response too
	return false
}

func (ep *Endpoint) checkHealth(ctx context.Context) error {
	_, err := healthpb.NewHealthClient(ep.conn.Load()).Check(Probe(ctx), &healthpb.HealthCheckRequest{})
	return err
}

// explain records why there is no connection. gRPC reports that only to a failing request.
func (ep *Endpoint) explain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if err := ep.checkHealth(ctx); err != nil {
		why := plainFailure(status.Convert(err).Message())
		ep.failure.Store(&why)
	}
}

// prefaceHint explains a connection that was accepted by something other than a gRPC server.
const prefaceHint = " (not a gRPC response: check that this is the client port, not the peer port, that both sides agree on TLS, " +
	"and in the member's log that it has joined its cluster and is not at --max-connections)"

// plainFailure removes gRPC's wrapping from the reason.
func plainFailure(message string) string {
	if quoted, ok := strings.CutPrefix(message, "connection error: desc = "); ok {
		if plain, err := strconv.Unquote(quoted); err == nil {
			message = plain
		}
	}
	message = strings.TrimPrefix(message, "transport: ")
	if strings.Contains(message, "server preface") {
		message += prefaceHint
	}
	return strings.TrimPrefix(message, "Error while dialing: ")
}
