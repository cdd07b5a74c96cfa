package election

import (
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/healthcheck"
)

// identityBytesMax bounds what WithIdentity takes.
const identityBytesMax = 256

// Option is an option of New.
type Option func(*options)

type options struct {
	session  *client.Session
	codec    any // a client.Codec of the election's type
	identity string
	priority int
	preempt  bool
	health   healthcheck.Policy
}

// WithSession uses s instead of the client's default session. It must belong to the same cluster. Run ends when s does,
// whereas with the default session it continues with a new one.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithCodec sets how values are encoded. By default a string or []byte is stored unchanged, as etcd's clients expect,
// and other types as JSON. If the codec is not for the election's type, every call fails.
func WithCodec[T any](codec client.Codec[T]) Option { return func(o *options) { o.codec = codec } }

// WithIdentity lets a restarted leader lead again at once, at the risk of two leaders: a predecessor that is cut off
// rather than dead goes on leading for up to one session TTL. Use it only if the old process has certainly exited, or
// the resource checks terms. Without it, the next leader waits for the old lease to expire.
//
// The first 256 bytes become the candidate's ID, and the whole string is compared. The Election's first campaign removes
// any candidate with the same identity. If that candidate was the leader, the new one leads next with a new term, and
// can be preempted; etcd's clients do not yield to it. A waiting predecessor with another priority or WithPreempt is
// found only among the 32 oldest candidates, and otherwise expires with its lease. Running processes must not share an
// identity, because the later one ends the other's leadership.
func WithIdentity(id string) Option { return func(o *options) { o.identity = id } }

// WithPriority sets the candidate's priority; the default is 0. A candidate that becomes first yields to the waiting
// candidate with the highest priority, if that is above its own. Queue order breaks ties. A current leader is not
// affected; see [WithPreempt]. etcd's clients never yield.
func WithPriority(priority int) Option { return func(o *options) { o.priority = priority } }

// WithPreempt makes the candidate ask a leader with a lower priority to step down, unless that leader was named by
// HandOver or RequestHandOver, or took over from this candidate after RequestStepDown. A leader in [Election.Run] steps
// down when its function has returned.
func WithPreempt() Option { return func(o *options) { o.preempt = true } }

// WithHealth lets the candidate campaign only while check returns nil. check runs before each campaign and then every
// interval (one second if zero). It fails if it panics, calls runtime.Goexit, or has not returned after one interval,
// when its context ends. An unhealthy candidate leaves the queue until it recovers, and an unhealthy leader is asked to
// step down. The first result and each change of health are logged.
func WithHealth(check func(ctx context.Context) error, interval time.Duration) Option {
	if interval <= 0 {
		interval = defaultHealthInterval
	}
	return func(o *options) {
		o.health = healthcheck.Policy{Check: check, Every: interval, Timeout: interval, Fall: 1, Rise: 1}
	}
}

// codecOf returns the codec for values of type T.
func codecOf[T any](given any) (client.Codec[T], error) {
	if given != nil {
		codec, ok := given.(client.Codec[T])
		if !ok {
			return nil, fmt.Errorf("codec %T does not encode the election's type %T", given, *new(T))
		}
		return codec, nil
	}
	switch any(*new(T)).(type) {
	case string, []byte:
		return raw[T]{}, nil
	}
	return client.JSON[T](), nil
}

// raw is the codec of strings and byte slices, which leaves them as they are.
type raw[T any] struct{}

func (raw[T]) Encode(v T) ([]byte, error) {
	switch v := any(v).(type) {
	case string:
		return []byte(v), nil
	case []byte:
		return v, nil
	}
	panic("election: raw codec used for a type other than string or []byte")
}

func (raw[T]) Decode(b []byte) (v T, err error) {
	switch v := any(&v).(type) {
	case *string:
		*v = string(b)
	case *[]byte:
		*v = b
	}
	return v, nil
}
