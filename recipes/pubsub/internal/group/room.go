package group

import (
	"encoding/json"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
)

const (
	// letterKeyBytes estimates what the store charges for a dead letter besides its value.
	letterKeyBytes = 330
	// urgentInterval is the time between two urgent letters while no message succeeds.
	urgentInterval = time.Minute
)

// urgentLetters decides which dead letters may use the reserve. A message that is not buried holds up its key, and in
// time its partition, so each success allows the letters of one window. While all messages fail, burying them would only
// take the space that their recovery needs.
type urgentLetters struct {
	mu   sync.Mutex // protects the fields below
	left int
	last time.Time // when one was taken
}

// renew is called after a success.
func (u *urgentLetters) renew() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.left = WindowMessages
}

// take reports whether the next letter is urgent.
func (u *urgentLetters) take() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.left == 0 && time.Since(u.last) < urgentInterval {
		return false
	}
	u.left = max(0, u.left-1)
	u.last = time.Now()
	return true
}

// admitLetter returns a verdict of Dead as it is if the dead letter has room, and otherwise as a failed attempt. It adds
// the size of a letter that it admits to the member's unwritten bytes, and returns that size.
func (c *consumer) admitLetter(d *delivery, v attempt.Verdict) (_ attempt.Verdict, size int64) {
	m := c.message(c.writing, d)
	if m == nil {
		return v, 0
	}
	value, _ := json.Marshal(newLetter(m, d.failures, v.Err)) // no field can fail to encode
	letter := space.Record{Kind: space.Failure, Size: int64(len(value)) + letterKeyBytes, Prefix: c.member.keys.DeadLetters}
	if v.Discarded || c.member.urgent.take() {
		letter.Kind = space.Urgent
	}
	letter.Unwritten = c.member.unwritten.Add(letter.Size) - letter.Size
	if err := c.member.space.AdmitRecord(c.writing, letter); err != nil {
		c.member.unwritten.Add(-letter.Size)
		attempt.ReportNoRoomForLetter(c.member.repeats.Consumer, err)
		return c.member.policy.Unburied(v, d.failures), 0
	}
	return v, letter.Size
}
