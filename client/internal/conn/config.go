package conn

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"google.golang.org/grpc"
)

// Config describes a pool. The first group of fields is documented in client.Config, and has its defaults applied.
type Config struct {
	Endpoints          []string // as returned by CleanEndpoints
	ClusterID          string
	DisableFallback    bool
	Username, Password string
	Token              func(ctx context.Context) (string, error)
	TLS                *tls.Config
	DialTimeout        time.Duration
	Dialer             func(ctx context.Context, endpoint string) (net.Conn, error)
	DialOptions        []grpc.DialOption
	Logger             *slog.Logger

	Observer Observer
	Errors   Errors
	// Lease returns the id of a randomly numbered lease that should exist in the client's cluster now, or 0.
	Lease func() int64
}

// Observer is told of changes. Its methods must not block, and may only call the pool's Seen, Epoch and InUse.
type Observer interface {
	// EndpointChanged means that streams should move to [Pool.InUse].
	EndpointChanged()
	// OutageBegan means that [Pool.Outage] has a new value.
	OutageBegan()
	// ClusterChanged means that the epoch has ended. No request is sent to the new cluster before it returns.
	ClusterChanged(reason string)
}

// Errors interprets the gRPC errors of checks.
type Errors interface {
	Classify(err error) Class
	// Describe returns the error to report for a failed check. err is nil if no endpoint was connected. reasons says why
	// other endpoints are not usable, and may be nil.
	Describe(endpoint string, err, reasons error) error
}

// Class says what a failed check means.
type Class uint8

// The classes of failures.
const (
	Failed  Class = iota // there was no final response; another member may give one
	Refused              // every member would refuse for now, for example an expired token
	Denied               // every member would refuse until the configuration changes
)
