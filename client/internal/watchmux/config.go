package watchmux

import (
	"context"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Config is what a [Mux] needs. All fields are required. E is the consumers' type of an event.
type Config[E any] struct {
	Cluster Cluster
	// Context ends all watches with ErrClosed.
	Context context.Context
	// Go runs a function on a goroutine that the caller waits for, or returns false if it is closing.
	Go func(func()) bool
	// Logger gets one warning for each kind of server limitation.
	Logger *slog.Logger
	// Convert returns an event as the watches of a namespace see it. It runs once for all of them.
	Convert func(ev *mvccpb.Event, namespace string) E
	// Revision returns the revision of an event.
	Revision func(*E) int64
	// Classify returns the error that ends a canceled watch, or nil to resume it on a new stream. It must not block.
	Classify func(Cancellation) error
}

// Cluster finds members to open a stream on.
type Cluster interface {
	// Pick waits for a connected member. It fails only when ctx ends.
	Pick(ctx context.Context) (Member, error)
	// Pause waits before the next attempt, after that many earlier failures. It returns false if ctx ends first.
	Pause(ctx context.Context, failures int) bool
	// Seen returns the highest revision that is known to exist, or 0.
	Seen() int64
}

// Member is a connection to one server.
type Member interface {
	// Name identifies the member in logs.
	Name() string
	// Watch opens a stream, which ends with ctx.
	Watch(ctx context.Context) (Stream, error)
	// Version returns the server's etcd version, or "" if it refuses to tell.
	Version(ctx context.Context) (string, error)
	// InUse reports whether Pick still prefers this member.
	InUse() bool
	// Refusal returns the error for the watches if err means that no member would accept the stream, and whether that
	// can pass. Otherwise it returns nil.
	Refusal(err error) (transient bool, refusal error)
	// Leave reports that a stream has failed, so that Pick prefers another member.
	Leave(err error)
}

// Stream is an open Watch RPC. Send and Recv are each called by one goroutine.
type Stream interface {
	Send(*pb.WatchRequest) error
	Recv() (*pb.WatchResponse, error)
	// Observe is given each response whose revisions exist in the store, before any consumer sees it.
	Observe(*pb.WatchResponse)
	// Close ends the stream and unblocks Recv. It is called once.
	Close()
}

// Cancellation describes a watch that the server has refused or ended.
type Cancellation struct {
	Response *pb.WatchResponse
	// Next is the first revision that the watch has not received.
	Next int64
	// Established reports whether the watch was ever confirmed.
	Established bool
	// Repeated reports whether it has been canceled before, and not confirmed since.
	Repeated bool
}

// Request says what to watch.
type Request struct {
	// Key and End are the range as the server sees it. End is empty for a single key.
	Key, End string
	// Namespace is passed to Config.Convert.
	Namespace string
	// From is the first revision, or 0 for now.
	From int64

	PrevKV, Progress, NoPut, NoDelete bool
}

// Batch is a group of events that were received together.
type Batch[E any] struct {
	// Revision is what the watch has reached with this batch.
	Revision int64
	// Events are shared between watches and must not be modified.
	Events []E
	// Successor is Latchkey's hint for lock waiters, or 0.
	Successor int64
	// Created marks the first batch, and Progress one that only reports its revision.
	Created, Progress bool
}
