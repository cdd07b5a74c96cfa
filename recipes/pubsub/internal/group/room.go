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
	// runLetters is how many letters a success allows, and runInterval the time between the later ones.
	runLetters  = 8
	runInterval = time.Minute
)

// failureRun limits the urgent letters of messages that no success has passed, as none can within a key or with batches.
type failureRun struct {
	mu    sync.Mutex // protects the fields below
	left  int
	taken time.Time
}

// end is called after a success.
func (r *failureRun) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.left = runLetters
}

// take reports whether another letter is allowed.
func (r *failureRun) take() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.left == 0 && time.Since(r.taken) < runInterval {
		return false
	}
	r.left = max(0, r.left-1)
	r.taken = time.Now()
	return true
}

// noteSuccess records that the handler has succeeded for a message.
func (c *consumer) noteSuccess(d *delivery) {
	c.member.failureRun.end()
	c.mu.Lock()
	defer c.mu.Unlock()
	if d.offset.Compare(c.newestSuccess) > 0 {
		c.newestSuccess = d.offset
	}
}

// urgent reports whether a message's dead letter gets the higher limit, because it holds up messages that succeed.
// While all fail, burying them would only take the space that their recovery and other applications need.
func (c *consumer) urgent(d *delivery) bool {
	c.mu.Lock()
	passed := d.offset.Compare(c.newestSuccess) < 0
	c.mu.Unlock()
	return passed || c.member.failureRun.take()
}

// admitLetter returns a verdict of Dead as it is if the dead letter has room, and otherwise as a failed attempt. It adds
// the size of a letter that it admits to the member's unwritten bytes, and returns that size.
func (c *consumer) admitLetter(d *delivery, v attempt.Verdict) (_ attempt.Verdict, size int64) {
	m := c.message(c.writing, d)
	if m == nil {
		return v, 0
	}
	value, _ := json.Marshal(newLetter(m, d.failures, v.Err)) // no field can fail to encode
	letter := space.Record{Kind: space.Blocking, Size: int64(len(value)) + letterKeyBytes, Prefixes: []string{c.member.keys.DeadLetters}}
	if v.Discarded || c.urgent(d) {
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
