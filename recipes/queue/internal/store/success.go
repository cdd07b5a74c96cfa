package store

import (
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// successPeriod is the least time between two writes of schema.SuccessKey by one client, unless a worker ends.
const successPeriod = 30 * time.Second

// lastSuccess decides when a client stores the time of its last success. The stored time is at most successPeriod and
// a few seconds behind, however many jobs succeed. It is not safe for concurrent use.
type lastSuccess struct {
	at      time.Time // zero once it is stored
	next    time.Time // before which it is not stored
	written bool
}

// note records the success of a job. The first write does not wait for the period if the job is older than that: the
// process may end soon, and the jobs that it leaves would look stalled.
func (s *lastSuccess) note(at, enqueued time.Time) {
	s.at = at
	if !s.written && at.Sub(enqueued) >= successPeriod {
		s.next = at
	}
}

// hasten makes the write due, if a success is not stored yet.
func (s *lastSuccess) hasten() {
	if !s.at.IsZero() {
		s.next = s.at
	}
}

// noteStored records that a success was stored without take. A later success still waits for its write.
func (s *lastSuccess) noteStored(at, now time.Time) {
	if s.at.Equal(at) {
		*s = lastSuccess{next: now.Add(successPeriod), written: true}
	}
}

func (s *lastSuccess) due(now time.Time) bool { return !s.at.IsZero() && !now.Before(s.next) }

// take returns the time to store, or zero if no write is due.
func (s *lastSuccess) take(now time.Time) time.Time {
	if !s.due(now) {
		return time.Time{}
	}
	at := s.at
	*s = lastSuccess{next: now.Add(successPeriod), written: true}
	return at
}

// restore takes back the result of take after a failed write, so that the next one has it.
func (s *lastSuccess) restore(at time.Time) {
	if at.IsZero() {
		return
	}
	s.next = at
	if at.After(s.at) {
		s.at = at
	}
}

func successValue(at time.Time) []byte { return strconv.AppendInt(nil, at.UnixMilli(), 10) }

func putSuccess(at time.Time) client.Op { return client.OpPut(schema.SuccessKey, successValue(at)) }

// raiseSuccess is putSuccess, unless another client has stored a later time. The values have the same number of digits.
func raiseSuccess(at time.Time) client.Op {
	later := client.Value(schema.SuccessKey).Greater(successValue(at))
	return client.OpTxn([]client.Compare{later}, nil, []client.Op{putSuccess(at)})
}

// InitSuccess returns the operation that creates schema.SuccessKey, unless it exists. Earlier workers may have succeeded
// until now without reporting it.
func InitSuccess(now time.Time) client.Op {
	return client.OpTxn([]client.Compare{client.Missing(schema.SuccessKey)}, []client.Op{putSuccess(now)}, nil)
}

// ParseSuccess returns the time in a value of schema.SuccessKey, or zero if it has none.
func ParseSuccess(value []byte) time.Time {
	ms, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}
