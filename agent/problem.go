package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// problemType is a type of problem in the sense of RFC 9457.
type problemType struct {
	status      int
	name, title string
}

// isTransient reports whether the same request can succeed later.
func (t problemType) isTransient() bool {
	return t.status == http.StatusTooManyRequests || t.status >= http.StatusInternalServerError
}

var (
	errInvalid      = problemType{http.StatusBadRequest, "invalid", "Invalid request"}
	errUnauthorized = problemType{http.StatusUnauthorized, "unauthorized", "Missing or wrong token"}
	errForbidden    = problemType{http.StatusForbidden, "forbidden", "Request not allowed"}
	errNotFound     = problemType{http.StatusNotFound, "not-found", "Not found"}
	errNoJob        = problemType{http.StatusNotFound, "no-job", "No such job"}
	errReceipt      = problemType{http.StatusNotFound, "unknown-receipt", "Unknown receipt"}
	errNoBatch      = problemType{http.StatusNotFound, "no-batch", "No such batch"}
	errMethod       = problemType{http.StatusMethodNotAllowed, "method", "Method not allowed"}
	errDuplicate    = problemType{http.StatusConflict, "duplicate", "Duplicate job"}
	errExists       = problemType{http.StatusConflict, "exists", "Batch exists already"}
	errBroken       = problemType{http.StatusConflict, "broken", "Barrier is broken"}
	errHeld         = problemType{http.StatusConflict, "held", "Held by another caller"}
	errConflict     = problemType{http.StatusConflict, "conflict", "Conflict with the current state"}
	errLost         = problemType{http.StatusGone, "lost", "Hold lost; nothing was stored"}
	errTooLarge     = problemType{http.StatusRequestEntityTooLarge, "too-large", "Too large"}
	errUpgrade      = problemType{http.StatusUpgradeRequired, "upgrade", "WebSocket required"}
	errFull         = problemType{http.StatusTooManyRequests, "queue-full", "Queue is full"}
	errLimited      = problemType{http.StatusTooManyRequests, "limited", "Rate limit reached"}
	errBusy         = problemType{http.StatusTooManyRequests, "busy", "Too many open requests"}
	errInternal     = problemType{http.StatusInternalServerError, "internal", "Unexpected error"}
	errUnavailable  = problemType{http.StatusServiceUnavailable, "unavailable", "Unavailable; nothing was changed"}
	errUncertain    = problemType{http.StatusGatewayTimeout, "uncertain", "Outcome is uncertain"}
	errNoSpace      = problemType{http.StatusInsufficientStorage, "store-full", "Store is full"}
)

var (
	errStopping = errUnavailable.errorf("the agent is shutting down")
	errWaited   = errors.New("the wait ended")
)

// typedError is an error whose type of problem is known.
type typedError struct {
	error
	kind problemType
}

func (e *typedError) Unwrap() error { return e.error }

func (t problemType) errorf(format string, args ...any) error {
	return &typedError{fmt.Errorf(format, args...), t}
}

// sentinels classifies the errors of the client and the recipes. The first match counts.
var sentinels = []struct {
	kind problemType
	errs []error
}{
	{errInvalid, []error{queue.ErrName, queue.ErrOption, pubsub.ErrName, lock.ErrName, election.ErrName, client.ErrInvalid}},
	{errInvalid, []error{lock.ErrPermits, rate.ErrOption, batch.ErrInvalid, barrier.ErrName, barrier.ErrParties}},
	{errForbidden, []error{client.ErrPermissionDenied, client.ErrUnauthenticated}},
	{errNotFound, []error{pubsub.ErrNoTopic, queue.ErrNoQueue}},
	{errNoJob, []error{queue.ErrNotFound}},
	{errNoBatch, []error{batch.ErrNotFound}},
	{errExists, []error{batch.ErrExists}},
	{errBroken, []error{barrier.ErrBroken}},
	{errLimited, []error{rate.ErrLimited}},
	{errDuplicate, []error{queue.ErrDuplicate}},
	{errHeld, []error{lock.ErrHeld, errWaited}},
	{errConflict, []error{lock.ErrConflict, election.ErrConflict, queue.ErrMismatch, queue.ErrKubernetes, pubsub.ErrConfig, pubsub.ErrKubernetes}},
	{errConflict, []error{lock.ErrLimitConflict, barrier.ErrConflict, batch.ErrClosed, batch.ErrBusy}},
	{errTooLarge, []error{queue.ErrTooLarge, pubsub.ErrTooLarge, client.ErrTooLarge}},
	{errFull, []error{queue.ErrFull}},
	{errNoSpace, []error{client.ErrNoSpace}},
	{errUnavailable, []error{lock.ErrLost, election.ErrLost, client.ErrLimit, client.ErrClosed, context.DeadlineExceeded, context.Canceled}},
	{errUnavailable, []error{barrier.ErrLost, client.ErrSessionLost, client.ErrSessionClosed}},
}

// written classifies the error of the one write that a request is for. Other uncertain writes, such as the creation of a
// queue or of a waiter's key, are safe to repeat.
func written(err error) error {
	if errors.Is(err, client.ErrUncertain) {
		return errUncertain.errorf("%w", err)
	}
	return err
}

type problem struct {
	Type   string     `json:"type"`
	Title  string     `json:"title"`
	Status int        `json:"status"`
	Detail string     `json:"detail"`
	ID     queue.ID   `json:"id,omitempty"`  // of the job that has the key
	IDs    []queue.ID `json:"ids,omitempty"` // of the first jobs of a request, which it has added
	// RetryMS is the time until a rate's permits exist, and SnoozeMS that for which a job should wait for them.
	RetryMS  int64 `json:"retry_ms,omitempty"`
	SnoozeMS int64 `json:"snooze_ms,omitempty"`
}

// partialError is the error of a request that has added its first jobs.
type partialError struct {
	error
	ids []queue.ID
}

func (e *partialError) Unwrap() error { return e.error }

// roundUp returns d in a unit, and at least 1.
func roundUp(d, unit time.Duration) int64 { return int64(max(d-1, 0)/unit) + 1 }

func typeOf(err error) problemType {
	if typed, ok := errors.AsType[*typedError](err); ok {
		return typed.kind
	}
	if errors.Is(err, client.ErrUnauthenticated) && client.IsTransient(err) { // the next token may be accepted
		return errUnavailable
	}
	for _, s := range sentinels {
		if slices.ContainsFunc(s.errs, func(target error) bool { return errors.Is(err, target) }) {
			return s.kind
		}
	}
	if client.IsTransient(err) {
		return errUnavailable
	}
	return errInternal
}

func newProblem(err error) problem {
	t := typeOf(err)
	p := problem{Type: "urn:latchkey:" + t.name, Title: t.title, Status: t.status, Detail: err.Error()}
	if duplicate, ok := errors.AsType[*queue.DuplicateError](err); ok {
		p.ID = duplicate.Jobs[0]
	}
	if partial, ok := errors.AsType[*partialError](err); ok {
		p.IDs = partial.ids
	}
	if limited, ok := errors.AsType[*rate.LimitedError](err); ok {
		p.RetryMS = roundUp(limited.RetryAfter, time.Millisecond)
		p.SnoozeMS = roundUp(queue.DirectiveOf(limited).Delay, time.Millisecond)
	}
	return p
}

func (r *response) writeProblem(err error) {
	p := newProblem(err)
	switch p.Status {
	case http.StatusUnauthorized:
		r.w.Header().Set("WWW-Authenticate", "Bearer")
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		seconds := roundUp(time.Duration(p.RetryMS)*time.Millisecond, time.Second)
		r.w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
	}
	_ = r.write(p.Status, "application/problem+json", encode(p))
}
