package client

import (
	"errors"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/client/internal/conn"
)

// permanent conditions need another program, configuration or permission. They take precedence: an error can be one of
// them and uncertain, or a lost session, at the same time.
var permanent = []error{ErrClosed, ErrPermissionDenied, ErrTooLarge}

// transient conditions pass by themselves, or when operators repair the cluster.
var transient = []error{
	ErrUnavailable, ErrNoLeader, ErrOverloaded, ErrUncertain, ErrNoSpace, ErrCorrupt,
	ErrSessionLost, ErrLeaseNotFound, ErrClusterChanged, ErrCompacted,
}

// IsTransient reports whether starting over can succeed without a change to the program or its configuration. That holds
// when the cluster was unreachable, too slow, without a leader, overloaded, full or corrupt; when a session, a lease or a
// token has expired; and when history was compacted or the cluster was re-created or restored. Everything else is
// permanent, such as a wrong password, a missing permission, an invalid request or a closed client.
//
// Starting over means getting a session and reading again. It does not mean that a write is safe to repeat: check for
// [ErrUncertain]. The recipes' long-running calls retry exactly these errors.
func IsTransient(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	var e *Error
	switch {
	case err == nil, slices.ContainsFunc(permanent, is):
		return false
	case is(ErrUnauthenticated):
		var lost *SessionError
		if errors.As(err, &lost) && lost.cause != nil {
			err = lost.cause
		}
		return errors.As(err, &e) && conn.TokenCanBeReplaced(e.Message)
	case slices.ContainsFunc(transient, is):
		return true
	}
	// A failure that the server, or a proxy in front of it, gave no reason for.
	return errors.As(err, &e) && e.Kind == nil && e.Code != codes.OK && e.Code != codes.Canceled
}
