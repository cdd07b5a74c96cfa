package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// Defaults of Limits that no other package defines.
const (
	defaultStreamsPerConnection = math.MaxInt32
	defaultWatchesPerStream     = 250_000
	defaultKeepAliveInterval    = 2 * time.Hour
	defaultKeepAliveTimeout     = 20 * time.Second
	defaultKeepAliveMinTime     = time.Second
	// reservedFiles is how many file descriptors are kept for the WAL, the checkpoint, peers and listeners.
	reservedFiles = 256
	// Of a low limit of open files, the gate's overflow gets one in overflowDivisor. reservedFiles includes overflowMin.
	overflowDivisor = 32
	overflowMin     = 32
	// monitorsMax limits the connections of the metrics listeners.
	monitorsMax = 128
)

// withDefaults fills in the zero fields.
func (l Limits) withDefaults() Limits {
	l.Connections = cmp.Or(l.Connections, listener.DefaultConnections)
	l.StreamsPerConnection = cmp.Or(l.StreamsPerConnection, defaultStreamsPerConnection)
	l.WatchesPerStream = cmp.Or(l.WatchesPerStream, defaultWatchesPerStream)
	l.Watches = cmp.Or(l.Watches, admission.DefaultWatches)
	l.Leases = cmp.Or(l.Leases, admission.DefaultLeases)
	l.ResponseBytes = cmp.Or(l.ResponseBytes, admission.DefaultResponseBytes)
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
		{"the connection limit", int64(l.Connections)},
		{"the per-host connection limit", int64(l.ConnectionsPerHost)},
		{"max-concurrent-streams", int64(l.StreamsPerConnection)},
		{"the limit of watches per stream", int64(l.WatchesPerStream)},
		{"the limit of watches", int64(l.Watches)},
		{"the limit of leases", int64(l.Leases)},
		{"response-memory-bytes", l.ResponseBytes},
		{"the handshake timeout", int64(l.HandshakeTimeout)},
		{"grpc-keepalive-min-time", int64(l.KeepAliveMinTime)},
	} {
		if each.value < 0 {
			return fmt.Errorf("%s must not be negative", each.name)
		}
	}
	return nil
}

// newGate creates the limits of client connections. It stays below the limit of open files, because a member that runs
// out of file descriptors cannot write its WAL.
func (s *server) newGate() *listener.Gate {
	l := s.cfg.Limits
	connections, origin := l.Connections, "--max-connections"
	overflow := listener.DefaultOverflow
	files, limited := disk.OpenFilesLimit()
	if limited {
		connections, overflow = fitFiles(l.Connections, int(min(files, math.MaxInt32)))
	}
	if connections < l.Connections {
		origin = "--max-connections, lowered to fit ulimit -n"
		level := slog.LevelWarn
		if l.Connections == listener.DefaultConnections { // the user did not set the limit
			level = slog.LevelDebug
		}
		s.log.Log(context.Background(), level, "accepting fewer client connections than configured: raise the limit of open files (ulimit -n)",
			"configured", l.Connections, "accepted", connections, "open files", files)
	}
	return listener.New(listener.Bounds{
		Connections: connections, Origin: origin, PerHost: l.ConnectionsPerHost, HandshakeTimeout: l.HandshakeTimeout,
		Overflow: overflow,
		HasUsers: func() bool { return s.api.budget.HasUsers() }, // the budget exists once connections are accepted
	}, s.log)
}

// fitFiles divides a limit of open files between up to wanted connections and the gate's overflow.
func fitFiles(wanted, files int) (connections, overflow int) {
	available := max(files-reservedFiles, 1) + overflowMin
	overflow = min(max(available-wanted, files/overflowDivisor, overflowMin), listener.DefaultOverflow)
	return min(wanted, available-overflow), overflow
}
