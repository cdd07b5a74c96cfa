package server

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
)

// Server is one running member. All methods are safe for concurrent use.
type Server struct {
	// Both are the same *server. Go compiles the methods of every generic type that an imported type
	// refers to in the importing package again, and interfaces keep the store's B-trees out of that.
	control control
	info    info
}

type control interface {
	Ready() <-chan struct{}
	Done() <-chan struct{}
	Err() error
	Stop(ctx context.Context) error
	Kill()
	Client() *client.Client
}

type info interface {
	ID() uint64
	HasLeader() bool
	WaitLeader(ctx context.Context) (uint64, error)
	Cluster() string
	ClusterVersion() int
	InstalledCheckpoints() int64
}

// Start starts a member and returns once it has loaded its data; Ready tells when it has
// joined its cluster, and clients wait for that. /livez and /metrics respond meanwhile. ctx limits only the start. The errors are one line each
// and say what to change: a wrong field, an address in use, a data directory
// that is locked, foreign (ErrForeignDataDir) or damaged (ErrDamagedDataDir).
func Start(ctx context.Context, cfg Config) (*Server, error) {
	s, err := start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &Server{control: s, info: s}, nil
}

// Ready is closed once the member has joined its cluster: there is a leader,
// and the member's addresses are published.
func (s *Server) Ready() <-chan struct{} { return s.control.Ready() }

// Done is closed when nothing of the member runs any more; after ErrStalled
// it is closed at once, because a goroutine that waits for the disk cannot be
// interrupted.
func (s *Server) Done() <-chan struct{} { return s.control.Done() }

// Err returns nil while the member runs, then the reason of its end:
// ErrStopped, ErrKilled, or the failure that ended it.
func (s *Server) Err() error { return s.control.Err() }

// Stop shuts the member down gracefully, and returns when all of it is over:
//
//  1. Its own client is closed, which waits for running functions as [client.Client.Close] does.
//  2. A leader hands over to the most up-to-date follower. ctx limits that wait, but not to less than two seconds.
//  3. Streams are ended so that clients move on, and requests in flight get a second to be answered.
//  4. The state is written to the checkpoint.
//
// A context that has already ended is therefore fine. Stopping twice is harmless.
func (s *Server) Stop(ctx context.Context) error { return s.control.Stop(ctx) }

// Kill ends the member abruptly, as a crash would: no leadership transfer, no
// notice to clients, and no further writes. It is meant for tests and
// demonstrations. Like Stop, it returns only when the functions that run on its own client have, or after their TTL.
func (s *Server) Kill() { s.control.Kill() }

// Client returns a client of this member alone, for a program that embeds it. While authentication is enabled it acts
// as root. It is never nil: once the member has ended, its calls return [client.ErrClosed].
//
// All callers share the client, and Stop closes it. If a caller closes it, what was begun with it ends, and the next
// call of Client returns a new one.
func (s *Server) Client() *client.Client { return s.control.Client() }

// ID returns the member's id, which is in every response header.
func (s *Server) ID() uint64 { return s.info.ID() }

// HasLeader reports whether the member knows a leader now.
func (s *Server) HasLeader() bool { return s.info.HasLeader() }

// WaitLeader returns the id of the member that leads, once one does.
func (s *Server) WaitLeader(ctx context.Context) (uint64, error) { return s.info.WaitLeader(ctx) }

// Cluster returns the members and their peer URLs as this member knows them, in the form of Config.InitialCluster. A
// member that has no name yet is listed by its id.
func (s *Server) Cluster() string { return s.info.Cluster() }

// ClusterVersion returns the highest version of commands and file formats that all members of the cluster support, as
// far as this member has applied the log. It only rises; a build that does not support it cannot be a member any more.
func (s *Server) ClusterVersion() int { return s.info.ClusterVersion() }

// InstalledCheckpoints returns how many snapshots from the leader this member
// has installed since it started, because its log was too far behind.
func (s *Server) InstalledCheckpoints() int64 { return s.info.InstalledCheckpoints() }

// The methods below implement control and info. Stop, Kill and Client are in stop.go and embeddedclient.go.

func (s *server) Ready() <-chan struct{} { return s.ready }

func (s *server) Done() <-chan struct{} { return s.done }

func (s *server) Err() error {
	select {
	case <-s.done:
		return context.Cause(s.stopped)
	default:
		return nil
	}
}

func (s *server) ID() uint64 { return s.identity.MemberID }

func (s *server) HasLeader() bool { return s.member.HasLeader() }

func (s *server) WaitLeader(ctx context.Context) (uint64, error) { return s.node.WaitLeader(ctx) }

func (s *server) Cluster() string { return cluster.Format(s.store.Members()) }

func (s *server) ClusterVersion() int { return int(s.cluster.Version()) }

func (s *server) InstalledCheckpoints() int64 { return s.installed.Load() }
