package peer

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	queueMessagesMax     = 4096
	queueBytesMax        = 160 << 20   // of entries, which raft's log holds as well; one message of any size always fits
	queueDownMessagesMax = 64          // while the session is down: the newest are kept
	queueDownAgeMax      = time.Second // the same for proposals and entries

	messageOverheadBytes = 64
	entryOverheadBytes   = 16
)

// item is a message to be encoded, or a frame that is already.
type item struct {
	m     *raftpb.Message
	frame []byte
	since time.Time // when it was queued, if the session was down
}

func (i item) bytes() int {
	if i.m == nil {
		return messageOverheadBytes + len(i.frame)
	}
	return queueBytes(i.m)
}

// queue holds what waits for one stream, which protects it.
type queue struct {
	waiting []item // oldest first
	bytes   int
}

// put queues i, or drops something to stay within the bounds and returns false: i itself while the session is up (what
// waits is older and must not lose its order), the oldest while it is down (it is the stalest).
func (q *queue) put(i item, up bool) bool {
	kept, size := true, i.bytes()
	limit := queueMessagesMax
	if !up {
		limit = queueDownMessagesMax
	}
	for len(q.waiting) >= limit || len(q.waiting) > 0 && q.bytes+size > queueBytesMax {
		if up {
			return false
		}
		q.pop()
		kept = false
	}
	q.waiting = append(q.waiting, i)
	q.bytes += size
	return kept
}

// take returns the next frame, or appends queued messages to batch, at least one if there is any, and stops before limit
// bytes are passed.
func (q *queue) take(batch []*raftpb.Message, limit int) ([]*raftpb.Message, []byte) {
	total := 0
	for len(q.waiting) > 0 {
		next := q.waiting[0]
		if next.m == nil {
			if len(batch) == 0 {
				return batch, q.pop().frame
			}
			break
		}
		size := next.bytes()
		if total > 0 && total+size > limit {
			break
		}
		total += size
		batch = append(batch, q.pop().m)
	}
	return batch, nil
}

// reset drops everything that waits, and returns how many it was.
func (q *queue) reset() int {
	n := len(q.waiting)
	*q = queue{}
	return n
}

// expire drops what has waited too long for a session, and returns how many it was. Whoever waited for a proposal may have
// been told meanwhile that it took too long, and does not expect it any more.
func (q *queue) expire(now time.Time) (dropped int) {
	for ; len(q.waiting) > 0 && now.Sub(q.waiting[0].since) > queueDownAgeMax; dropped++ {
		q.pop()
	}
	return dropped
}

// pop requires that there is an item.
func (q *queue) pop() item {
	i := q.waiting[0]
	q.waiting[0] = item{}
	q.waiting = q.waiting[1:]
	q.bytes -= i.bytes()
	return i
}

// queueBytes estimates what a message weighs in memory and on the wire, without walking every field of it.
func queueBytes(m *raftpb.Message) int {
	n := messageOverheadBytes + len(m.GetContext())
	for _, e := range m.GetEntries() {
		n += entryOverheadBytes + len(e.GetData())
	}
	return n
}
