package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
)

// Defaults of Limits, where they are not those of the packages that keep them.
const (
	defaultStreamsPerConnection = math.MaxInt32
	defaultWatchesPerStream     = 250_000
	defaultWatches              = 1_000_000
	defaultLeases               = 1_000_000
	defaultKeepAliveInterval    = 2 * time.Hour
	defaultKeepAliveTimeout     = 20 * time.Second
	defaultKeepAliveMinTime     = time.Second
	// reservedFiles is how many of the files that the process may open are not
	// for connections of clients: log, checkpoint, members, sockets to listen.
	reservedFiles = 256
	// monitorsMax bounds the connections for metrics and health alone.
	monitorsMax = 128
)

// withDefaults fills in the zero fields.
func (l Limits) withDefaults() Limits {
	l.Connections = cmp.Or(l.Connections, listener.DefaultConnections)
	l.ConnectionsPerHost = cmp.Or(l.ConnectionsPerHost, listener.DefaultPerHost)
	l.StreamsPerConnection = cmp.Or(l.StreamsPerConnection, defaultStreamsPerConnection)
	l.WatchesPerStream = cmp.Or(l.WatchesPerStream, defaultWatchesPerStream)
	l.Watches = cmp.Or(l.Watches, defaultWatches)
	l.Leases = cmp.Or(l.Leases, defaultLeases)
	l.ResponseBytes = cmp.Or(l.ResponseBytes, rpc.DefaultResponseBytes)
	l.HandshakeTimeout = cmp.Or(l.HandshakeTimeout, listener.DefaultHandshakeTimeout)
	l.KeepAliveInterval = cmp.Or(max(0, l.KeepAliveInterval), defaultKeepAliveInterval)
	l.KeepAliveTimeout = cmp.Or(max(0, l.KeepAliveTimeout), defaultKeepAliveTimeout)
	l.KeepAliveMinTime = cmp.Or(l.KeepAliveMinTime, defaultKeepAliveMinTime)
	return l
}

// validate reports the first invalid field.
func (l Limits) validate() error {
	for _, each := range []struct {
		name  string
		value int64
	}{
		{"the limit of connections", int64(l.Connections)},
		{"the limit of connections per host", int64(l.ConnectionsPerHost)},
		{"max-concurrent-streams", int64(l.StreamsPerConnection)},
		{"the limit of watches per stream", int64(l.WatchesPerStream)},
		{"the limit of watches", int64(l.Watches)},
		{"the limit of leases", int64(l.Leases)},
		{"response-memory-bytes", l.ResponseBytes},
		{"the timeout of handshakes", int64(l.HandshakeTimeout)},
		{"grpc-keepalive-min-time", int64(l.KeepAliveMinTime)},
	} {
		if each.value < 0 {
			return fmt.Errorf("%s must not be negative", each.name)
		}
	}
	return nil
}

// newGate makes the bounds of the clients' connections. The process may have
// fewer files than that: a member that runs out of them can not even write its
// log.
func (s *Server) newGate() *listener.Gate {
	l := s.cfg.Limits
	connections := l.Connections
	if files, limited := disk.OpenFilesLimit(); limited && files < uint64(connections)+reservedFiles {
		connections = max(int(files)-reservedFiles, 1)
		level := slog.LevelWarn
		if l.Connections == listener.DefaultConnections { // nobody asked for so many
			level = slog.LevelDebug
		}
		s.log.Log(context.Background(), level, "fewer connections of clients are accepted than configured: raise the limit of open files (ulimit -n)",
			"configured", l.Connections, "accepted", connections, "open files", files)
	}
	return listener.New(listener.Bounds{
		Connections: connections, PerHost: l.ConnectionsPerHost, HandshakeTimeout: l.HandshakeTimeout,
	}, s.log)
}
