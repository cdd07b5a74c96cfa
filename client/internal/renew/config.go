package renew

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var (
	// ErrLimit means that the Renewer has LeasesMax leases.
	ErrLimit = errors.New("too many leases")
	// ErrClosed means that the Renewer was closed.
	ErrClosed = errors.New("lease renewer is closed")
	// ErrExpired is the reason of a lease whose local deadline has passed.
	ErrExpired = errors.New("local deadline has passed")
	// ErrRevoked is the reason of a lease that the server no longer has.
	ErrRevoked = errors.New("lease does not exist")
)

// Config is what a [Renewer] needs. All fields are required.
type Config struct {
	Cluster Cluster
	// Now reads the clocks; see SystemClock.
	Now func() Instant
	// Context is the parent of the streams.
	Context context.Context
	// Go runs a function on a goroutine that the caller waits for, or returns false if it is closing.
	Go func(func()) bool
}

// Cluster finds members to open a stream on.
type Cluster interface {
	// Pick waits for a connected member. It fails only when ctx ends.
	Pick(ctx context.Context) (Member, error)
}

// Member is a connection to one server.
type Member interface {
	// KeepAlive opens a stream, which ends with ctx.
	KeepAlive(ctx context.Context) (Stream, error)
	// Explain turns the error of a stream into one for End.Cause.
	Explain(err error) error
	// Leave reports that a stream has failed or is too slow, so that Pick prefers another member. It must not block.
	Leave()
}

// Stream is an open LeaseKeepAlive RPC. Send and Recv are each called by one goroutine.
type Stream interface {
	Send(*pb.LeaseKeepAliveRequest) error
	Recv() (*pb.LeaseKeepAliveResponse, error)
	// Close releases the stream. It is called once.
	Close()
}

// Owner is told what happens to a lease. Its methods run with the Renewer's mutex held: they must not block, or call
// the Renewer or the Lease.
type Owner interface {
	// StateChanged reports a change between Active and Suspect.
	StateChanged()
	// Lost reports that the lease can no longer be relied on. If the reason is ErrExpired and it returns true, the lease is
	// still renewed, until it is ended or the server no longer has it.
	Lost(End) (keep bool)
	// Ended reports, after Lost, that the lease is no longer renewed.
	Ended()
}

// End describes why a lease is Lost.
type End struct {
	// Reason is ErrExpired, ErrRevoked, or what was passed to End, EndAll or Close.
	Reason error
	// Cause is the last failure of a stream for ErrExpired, or what was passed to EndAll. It may be nil.
	Cause error
	// TTL is that of the last acknowledged renewal. Elapsed is the monotonic time since it was sent, and Suspended the
	// further time for which the machine seems to have been suspended.
	TTL, Elapsed, Suspended time.Duration
	// StopTime is that of the lease.
	StopTime time.Duration
}
