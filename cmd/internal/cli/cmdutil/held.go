package cmdutil

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/symptom"
)

const (
	// readinessTimeout limits how long whyHeld delays the error of a command that has failed.
	readinessTimeout = 500 * time.Millisecond
	// readinessBytes limits what is read of a member's report.
	readinessBytes = 8 << 10
)

// whyHeld says why an endpoint accepts gRPC connections and does not greet them. A member does that until it has joined,
// so that clients use the other members, and gives its reason only over HTTP.
func (a *App) whyHeld() string {
	ctx, cancel := context.WithTimeout(context.Background(), readinessTimeout)
	defer cancel()
	waiting := symptom.ErrAwaitsFounders.Error()
	for _, endpoint := range a.Endpoints {
		if _, reason, ok := strings.Cut(a.readinessReport(ctx, endpoint), waiting); ok {
			return endpoint + " is " + waiting + strings.TrimSpace(reason)
		}
	}
	return "the member may still be loading its data or waiting to join its cluster; see its log"
}

// readinessReport returns what the member at a TCP endpoint reports about linearizable reads, or "" if it cannot be asked.
func (a *App) readinessReport(ctx context.Context, endpoint string) string {
	conf, err := a.security.config([]string{endpoint}, slog.New(slog.DiscardHandler))
	if err != nil {
		return ""
	}
	switch {
	case strings.Contains(endpoint, "://"):
	case conf != nil:
		endpoint = "https://" + endpoint
	default:
		endpoint = "http://" + endpoint
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(endpoint, "/")+"/readyz/linearizable_read", nil)
	if err != nil {
		return ""
	}
	transport := &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}
	defer transport.CloseIdleConnections()
	if a.Dial != nil {
		transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return a.Dial(ctx, address) }
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return ""
	}
	defer func() { _ = response.Body.Close() }()
	report, _ := io.ReadAll(io.LimitReader(response.Body, readinessBytes)) // a part of it is of use too
	return string(report)
}
