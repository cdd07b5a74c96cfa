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
	// blockedMax replaces unreadMax for work without a timeout whose caller may block, and has read the first line.
	blockedMax = 30 * time.Minute
	// unreadLinesMax is how many unread lines such a caller gets before the lines pause. A Unix socket buffers about 270.
	unreadLinesMax = 64
	// firstBacklogMax is less than any socket buffers, and more than the end of a chunk, which a caller that has read a long
	// first line may leave unread.
	firstBacklogMax = 2 << 10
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
	began   bool      // it has read the first line, or that cannot be observed
	last    time.Time // when it was last seen to read
	unread  int       // the lines that were written since then
	backlog int       // the least that the connection has unless the caller has read
	unknown bool      // only a write that blocks can show that it has stopped
}

// wrote counts a line, after which the response has that many bytes.
func (r *reading) wrote(sent int) {
	r.unread++
	r.backlog++
	if !r.began {
		r.backlog = max(r.backlog, min(sent, firstBacklogMax))
	}
}

// observe takes the connection's backlog, at least once after each line.
func (r *reading) observe(backlog int, known bool) {
	if !known || backlog < r.backlog {
		r.began = true
		r.last = time.Now()
		r.unread = 0
	}
	r.backlog = backlog
	r.unknown = !known
}
