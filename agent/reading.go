package agent

import (
	"errors"
	"time"
)

const (
	// unreadMax is how long a hold outlasts its caller's last read. It is longer than any promise, so a caller that reads
	// whenever its last line requires it never meets the limit.
	unreadMax = 2 * promiseMax
	// paddingBytes fills the usual 128 KiB of a socket's receive buffer in half a minute.
	paddingBytes = 4 << 10
)

var errUnread = errors.New("the caller has stopped reading the response")

// reading follows whether the caller of a hold reads its lines.
type reading struct {
	last    time.Time // when it was last seen to read
	backlog int
	unknown bool // only a write that blocks can show that it has stopped
}

// observe takes the connection's backlog, once after each line.
func (r *reading) observe(backlog int, known bool) {
	if !known || backlog <= r.backlog {
		r.last = time.Now()
	}
	r.backlog = backlog
	r.unknown = !known
}
