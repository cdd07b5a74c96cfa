package store

import (
	"errors"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// Package pubsub exports and documents these errors.
var (
	ErrName      = errors.New("invalid name")
	ErrNoTopic   = errors.New("topic does not exist")
	ErrNoGroup   = error(noGroupError{})
	ErrNoMessage = errors.New("group has no unhandled message at that offset")
	ErrTimeout   = errors.New("handler timed out")
	ErrTooLarge  = errors.New("message is too large")
	ErrDuplicate = errors.New("message was already published")
	ErrClosed    = errors.New("publisher is closed")
	ErrSlow      = errors.New("subscriber is too slow")
	ErrTaken     = errors.New("durable name is used by another process")
	ErrLost      = attempt.NewLost("partition is lost")
	ErrCrashed   = errors.New("consumer crashed while handling the message")
)

// ErrMoved means that another writer, such as Seek or Bury, has changed a cursor whose guard still holds.
var ErrMoved = errors.New("cursor was moved")

type noGroupError struct{}

func (noGroupError) Error() string { return "group does not exist; Run or Seek creates it" }

func (noGroupError) Is(target error) bool { return target == ErrNoTopic }
