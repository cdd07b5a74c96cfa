package server

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// Limits restricts the resources that clients may use. Zero fields have the
// defaults; none can be switched off. For what counts towards each limit, see
// https://github.com/latchkey-go/latchkey/blob/main/docs/server.md#admission-control.
type Limits struct {
	// Connections limits the clients' connections of the member, and
	// ConnectionsPerHost those from one address that is not loopback.
	// Defaults 20,000 and no separate limit. With authentication, a user gets four
	// fifths of what the others leave of Connections, and root is never refused.
	Connections, ConnectionsPerHost int
	// StreamsPerConnection limits a connection's concurrent calls. Default: no
	// limit, as in etcd. A pipe carries at most 1,024 at once.
	StreamsPerConnection int
	// WatchesPerStream and Watches limit the watchers of a stream, and of the
	// member. Defaults 250,000 and 1,000,000. With authentication, a user gets four
	// fifths of what the others leave of Watches, of Leases and of the memory.
	WatchesPerStream, Watches int
	// Leases limits the leases of the cluster, as this member sees it; further
	// grants are refused. Default 1,000,000.
	Leases int
	// ResponseBytes is the memory for calls in flight, with their requests and responses,
	// again for open streams and watches, and half of it for unread events. A call that
	// does not fit waits until its deadline, and is then refused with ResourceExhausted.
	// Clients can make a member hold three times as much in all. Default 1 GiB.
	ResponseBytes int64
	// HandshakeTimeout limits a connection's TLS handshake and its first bytes.
	// Default 10s.
	HandshakeTimeout time.Duration
	// KeepAliveMinTime is the least time between a client's pings. Default 1s.
	KeepAliveMinTime time.Duration
	// KeepAliveInterval is the silence after which a gRPC client is pinged, and
	// KeepAliveTimeout how long it then has to respond. Defaults 2h and 20s.
	KeepAliveInterval, KeepAliveTimeout time.Duration
}

// Defaults of Limits that no other package defines.
const (
	defaultStreamsPerConnection = math.MaxInt32
	defaultWatchesPerStream     = 250_000
	defaultKeepAliveInterval    = 2 * time.Hour
	defaultKeepAliveTimeout     = 20 * time.Second
	defaultKeepAliveMinTime     = time.Second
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

func (l Limits) maxStreams() uint32 {
	return uint32(min(int64(l.StreamsPerConnection), math.MaxUint32))
}
