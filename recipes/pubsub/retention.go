package pubsub

import (
	"strconv"
	"strings"
	"time"
)

// Retention says what a topic keeps. Several bounds may be set; what exceeds any of
// them goes, the oldest first. Publishers and consumers trim in passes up to ten
// seconds apart, so up to a tenth and one pass more is kept than the limits say.
type Retention struct {
	// Age is how long messages are kept, by the clocks of the hosts that trim.
	Age time.Duration `json:"age,omitempty"`
	// Bytes bounds the records of the topic, without their keys.
	Bytes int64 `json:"bytes,omitempty"`
	// Messages bounds their number.
	Messages int64 `json:"messages,omitempty"`
	// Interest keeps what a group or a durable name has not handled yet, and
	// nothing else.
	Interest bool `json:"interest,omitempty"`
}

// String tells the bounds.
func (r Retention) String() string {
	var parts []string
	if r.Age > 0 {
		parts = append(parts, "age "+r.Age.String())
	}
	if r.Bytes > 0 {
		parts = append(parts, "bytes "+strconv.FormatInt(r.Bytes, 10))
	}
	if r.Messages > 0 {
		parts = append(parts, "messages "+strconv.FormatInt(r.Messages, 10))
	}
	if r.Interest {
		parts = append(parts, "interest")
	}
	if parts == nil {
		return "unlimited"
	}
	return strings.Join(parts, ", ")
}

func bound(set func(*Retention)) Option {
	return func(o *options) {
		set(&o.settings.Retention)
		o.bounded = true
	}
}

// MaxAge makes a topic keep its messages that long.
func MaxAge(d time.Duration) Option { return bound(func(r *Retention) { r.Age = d }) }

// MaxBytes makes a topic keep so many bytes of messages.
func MaxBytes(n int64) Option { return bound(func(r *Retention) { r.Bytes = n }) }

// MaxMessages makes a topic keep so many messages.
func MaxMessages(n int64) Option { return bound(func(r *Retention) { r.Messages = n }) }

// Interest makes a topic keep a message until all groups and durable names that
// there are have handled it. Without any, nothing is kept.
func Interest() Option { return bound(func(r *Retention) { r.Interest = true }) }

// Unlimited allows a topic that keeps everything, until the store is full.
func Unlimited() Option { return bound(func(*Retention) {}) }
