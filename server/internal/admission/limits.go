package admission

import (
	"cmp"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// The defaults of Config.
const (
	DefaultResponseBytes = 1 << 30
	DefaultWatches       = 1_000_000
	DefaultLeases        = 1_000_000
)

const (
	// StreamWindowBytes is the flow-control window that the gRPC server must have: what a client can send on a stream that
	// is not being read. gRPC widens it for a message that is being read.
	StreamWindowBytes = 128 << 10

	// However small Config.Bytes is, a user can hold this many messages of the largest size as calls,
	// streamsBytesMin of streams and half as much of events.
	callsMessagesMin = 4
	streamsBytesMin  = 64 << 20
	// bytesMax keeps sums of the caps from overflowing.
	bytesMax = 1 << 60
	// Callers without a login get this part of Config.Bytes for each kind, or at least this many messages.
	anonymousDivisor  = 32
	anonymousMessages = 8
	// workCapacity is the work that may be under way, in state's key visits: a fraction of a second, and less than the
	// queue of proposals takes.
	workCapacity = 4_000_000
	// The requests that an account is receiving on one connection may take this part of its memory for calls, and are at
	// most receivingMax.
	receivingDivisor = 4
	receivingMax     = 64
)

// capacities returns the caps of the pool.
func capacities(cfg Config) fairshare.Amounts {
	calls := max(cfg.Bytes, callsMessagesMin*int64(cfg.MessageBytes))
	streams := max(calls, streamsBytesMin)
	return fairshare.Amounts{
		fairshare.Calls:       calls + calls/4, // of which one user gets four fifths
		fairshare.Streams:     streams,
		fairshare.Events:      streams / 2,
		fairshare.Work:        workCapacity,
		fairshare.Watches:     int64(cmp.Or(cfg.Watches, DefaultWatches)),
		fairshare.Leases:      int64(cmp.Or(cfg.Leases, DefaultLeases)),
		fairshare.Connections: int64(cmp.Or(cfg.Connections, listener.DefaultConnections)),
	}
}

// anonymousCeiling returns what all anonymous callers together may hold of each kind.
func anonymousCeiling(cfg Config) int64 {
	return max(cfg.Bytes/anonymousDivisor, anonymousMessages*int64(cfg.MessageBytes))
}

// receiveSlots returns how many requests an account with callsMax bytes for calls may be receiving on one connection.
func receiveSlots(callsMax, messageBytes int64) int64 {
	slots := callsMax / receivingDivisor / max(messageBytes, 1)
	return min(max(slots, 1), receivingMax)
}
