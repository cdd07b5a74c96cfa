package admission

import (
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// This file has the decisions about stalled clients, as pure functions.

const (
	// A connection makes no progress while it takes less than progressBytes, or sends less and completes no request.
	progressBytes = 64 << 10
	// stalledSweeps is how long a message may stay unread, or a request unfinished, while others wait for its memory.
	stalledSweeps = 2
	// endedSweeps is how long the shortage may outlast the end of the unread streams before their connection is closed.
	endedSweeps = 5
	// blockedSweeps is how long calls wait behind unfinished requests of their connection. A proxy may be unable to finish
	// those while it has data for a waiting call.
	blockedSweeps = 10
	// unreadSweeps is how long responses of unreadBytes or more may stay unread in any case.
	unreadSweeps = 30
	unreadBytes  = 128 << 10
)

// stallAction is what a sweep does about an unread message or an unfinished request.
type stallAction int

const (
	leaveAlone stallAction = iota
	endStream
	refuseQueued // refuse the calls in the connection's receive queues
	closeConnection
)

// sendProgress is what the sweeps have seen of a client's reading.
type sendProgress struct {
	sent    uint64 // bytes at the last progress
	stalled int    // sweeps since then
	ending  int    // consecutive earlier sweeps that decided on endStream
}

// next returns the progress after a sweep. A connection without old messages is not stalled.
func (p sendProgress) next(sent uint64, hasOld bool) sendProgress {
	if !hasOld || sent-p.sent >= progressBytes {
		return sendProgress{sent: sent, ending: p.ending}
	}
	p.stalled++
	return p
}

// unreadFacts describes a message that more than stalledSweeps have found unwritten.
type unreadFacts struct {
	kind      fairshare.Kind
	unary     bool // it has no stream
	response  bool // it is not the events of a watch
	unmovable bool // its stream has ended, and it does not fit the memory for streams
	blamed    bool // its account adds to a shortage of its kind
}

// decideUnread decides on an old message of a connection whose old responses hold responseBytes.
//
// gRPC keeps a queued message until the client reads or cancels it, even if its stream has ended. So only closing the
// connection frees a unary response, a pipe's responses, or an ended stream's messages that do not fit the memory for streams.
func decideUnread(p sendProgress, responseBytes int64, m unreadFacts) stallAction {
	// A large response may take long, so only events count as unread while their connection makes progress.
	events := m.kind == fairshare.Events && !m.response
	needed := m.blamed && (events || p.stalled > 0)
	overdue := m.response && p.stalled >= unreadSweeps && responseBytes >= unreadBytes
	switch {
	case !needed && !overdue:
		return leaveAlone
	case m.unary:
		return closeConnection
	case p.ending >= endedSweeps && (m.unmovable || m.kind == fairshare.Calls):
		return closeConnection
	default:
		return endStream
	}
}

// receiveProgress is what the sweeps have seen of a client's sending.
type receiveProgress struct {
	requests, read uint64 // completed requests and bytes at the last progress
	stalled        int    // sweeps since then
}

// next returns the progress after a sweep. A connection without unfinished requests is not stalled.
func (p receiveProgress) next(requests, read uint64, unfinished bool) receiveProgress {
	if !unfinished || requests != p.requests || read-p.read >= progressBytes {
		return receiveProgress{requests: requests, read: read}
	}
	p.stalled++
	return p
}

// decideUnfinished decides on a connection with unfinished requests. blamed says that the account of the newest adds to
// a shortage of memory for calls.
func decideUnfinished(p receiveProgress, blamed bool) stallAction {
	switch {
	case blamed && p.stalled >= stalledSweeps:
		return closeConnection
	case p.stalled >= blockedSweeps:
		return refuseQueued
	default:
		return leaveAlone
	}
}
