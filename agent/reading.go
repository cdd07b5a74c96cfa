package agent

import (
	"errors"
	"math"
	"time"
)

const (
	// unreadMax is how long a hold outlasts its caller's last read. It is longer than any promise, so a caller that reads
	// whenever its last line requires it never meets the limit.
	unreadMax = 2 * promiseMax
	// blockedMax replaces unreadMax for work without a timeout whose caller may block.
	blockedMax = 30 * time.Minute
	// unreadLinesMax is how many unread lines such a caller gets before the lines pause. A Unix socket buffers about 270.
	unreadLinesMax = 64
	// paddingBytes fills the usual 128 KiB of a socket's receive buffer in half a minute.
	paddingBytes = 4 << 10
)

var errUnread = errors.New("the caller has stopped reading the response")

// unreadLimit returns how long a hold outlasts its caller's last read.
func unreadLimit(mayBlock, hasTimeout bool) time.Duration {
	switch {
	case !mayBlock:
		return unreadMax
	case hasTimeout:
		return math.MaxInt64
	}
	return blockedMax
}

// reading follows whether the caller of a hold reads its lines.
type reading struct {
	last    time.Time // when it was last seen to read
	unread  int       // the lines that were written since then
	backlog int       // the least that the connection has unless the caller has read
	unknown bool      // only a write that blocks can show that it has stopped
}

// wrote counts a line.
func (r *reading) wrote() {
	r.unread++
	r.backlog++
}

// observe takes the connection's backlog, at least once after each line.
func (r *reading) observe(backlog int, known bool) {
	if !known || backlog < r.backlog {
		r.last = time.Now()
		r.unread = 0
	}
	r.backlog = backlog
	r.unknown = !known
}
