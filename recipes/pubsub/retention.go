package pubsub

import (
	"strconv"
	"strings"
	"time"
)

// Retention limits what a topic keeps. Messages that exceed any limit are deleted, oldest first. Publishers and
// consumers trim in passes up to ten seconds apart, so a topic can exceed a limit by a tenth plus one pass.
type Retention struct {
	// Age is how long messages are kept, by the clocks of the hosts that trim.
	Age time.Duration `json:"age,omitempty"`
	// Bytes limits the total size of the topic's records, excluding their keys.
	Bytes int64 `json:"bytes,omitempty"`
	// Messages limits the number of messages.
	Messages int64 `json:"messages,omitempty"`
	// Interest keeps only messages that a group or durable subscription has not handled yet.
	Interest bool `json:"interest,omitempty"`
}

// String returns the limits.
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

// MaxAge makes a topic keep messages for d.
func MaxAge(d time.Duration) Option { return bound(func(r *Retention) { r.Age = d }) }

// MaxBytes makes a topic keep n bytes of messages.
func MaxBytes(n int64) Option { return bound(func(r *Retention) { r.Bytes = n }) }

// MaxMessages makes a topic keep n messages.
func MaxMessages(n int64) Option { return bound(func(r *Retention) { r.Messages = n }) }

// Interest makes a topic keep a message until all existing groups and durable subscriptions have handled it. If there
// are none, nothing is kept.
func Interest() Option { return bound(func(r *Retention) { r.Interest = true }) }

// Unlimited allows a topic that keeps everything, until the store is full.
func Unlimited() Option { return bound(func(*Retention) {}) }
