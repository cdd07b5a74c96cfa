package front

import (
	"bytes"
	"sync"
)

// backlog is the DATA of a stream that waits for a window. An empty one holds no memory. A busy watch of the official
// client runs into its window many times a second, so buffers are used again.
type backlog struct{ buf *bytes.Buffer }

// backlogKeptBytes is the largest buffer that is: one that has grown by doubling to where a sender waits.
const backlogKeptBytes = 4 * streamBacklogBytes

var spareBacklogs = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// backlogOf takes b for its own.
func backlogOf(b []byte) backlog { return backlog{bytes.NewBuffer(b)} }

func (q *backlog) len() int {
	if q.buf == nil {
		return 0
	}
	return q.buf.Len()
}

func (q *backlog) add(p []byte) {
	if q.buf == nil {
		q.buf = spareBacklogs.Get().(*bytes.Buffer)
	}
	q.buf.Write(p)
}

// next consumes n bytes, which are valid until the next call of any method.
func (q *backlog) next(n int) []byte { return q.buf.Next(n) }

func (q *backlog) drop() {
	if q.buf != nil && q.buf.Cap() <= backlogKeptBytes {
		q.buf.Reset()
		spareBacklogs.Put(q.buf)
	}
	q.buf = nil
}
