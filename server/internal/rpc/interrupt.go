package rpc

import (
	"errors"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// interrupted returns the status of a stream that the member has served and now ends for a reason of its own. It is never a
// verdict: the client opens another stream, and only that one is refused, if the reason still holds.
//
// The code is Unavailable, on which etcd's clients log in and resume their watches. The text contains the reason, so that
// Latchkey's client drops a revoked token. It does not begin with it: both clients would take that for a refusal.
func interrupted(reason error) error {
	return status.Error(codes.Unavailable, "latchkey: stream interrupted, open it again: "+statusOf(wireError(reason)).Message())
}

// loginError is wireError for the steps of a login that need the cluster.
//
// etcd's Go client logs in to resume its watches, and keeps trying while the code is Unavailable. It drops the code
// of an error that has one of etcd's exact texts. So the text only begins with etcd's, which is what Latchkey's client compares.
func loginError(err error) error {
	err = wireError(err)
	if status.Code(err) != codes.Unavailable {
		return err
	}
	return status.Error(codes.Unavailable, statusOf(err).Message()+": during a login")
}

// accessErrors are the refusals of a login or of its permissions.
var accessErrors = []error{
	rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCPermissionDenied,
}

// deniesAccess reports whether a status is one of accessErrors. It compares texts, because the election service has no codes.
func deniesAccess(err error) bool {
	return slices.ContainsFunc(accessErrors, func(known error) bool {
		return rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(known)
	})
}

// isOverloaded reports whether a status is a refusal at one of the member's limits.
func isOverloaded(err error) bool {
	return strings.HasPrefix(rpctypes.ErrorDesc(err), rpctypes.ErrTooManyRequests.Error())
}

type statusError interface {
	error
	GRPCStatus() *status.Status
}

// unwrapStatus returns the status that err wraps, or else err.
func unwrapStatus(err error) error {
	if inner, ok := errors.AsType[statusError](err); ok {
		return inner
	}
	return err
}
