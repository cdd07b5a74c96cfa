package rpc

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// errTxnWork begins like etcd's refusal of too many operations, so that clients which know that one split the transaction.
var errTxnWork = status.Errorf(codes.InvalidArgument, "%s: its compares and ranges visit more than %d keys plus twice the store's; split it",
	rpctypes.ErrorDesc(rpctypes.ErrGRPCTooManyOps), state.TxnWork)

// wire maps what the member answers to what etcd's clients know. The texts are
// part of the API: clients compare them. state.ErrNoPasswordUser is not in it, as in etcd.
var wire = []struct{ from, to error }{
	{state.ErrCompacted, rpctypes.ErrGRPCCompacted},
	{state.ErrFutureRevision, rpctypes.ErrGRPCFutureRev},
	{state.ErrKeyNotFound, rpctypes.ErrGRPCKeyNotFound},
	{state.ErrLeaseNotFound, rpctypes.ErrGRPCLeaseNotFound},
	{state.ErrLeaseExists, rpctypes.ErrGRPCLeaseExist},
	{state.ErrLeaseTTLTooLarge, rpctypes.ErrGRPCLeaseTTLTooLarge},
	{state.ErrNoSpace, rpctypes.ErrGRPCNoSpace},
	{state.ErrCorrupt, rpctypes.ErrGRPCCorrupt},
	{state.ErrDowngrading, rpctypes.ErrGRPCDowngradeInProcess},
	{rpcresult.ErrTimeout, rpctypes.ErrGRPCTimeout},
	{rpcresult.ErrTimeoutLeaderFailed, rpctypes.ErrGRPCTimeoutDueToLeaderFail},
	{rpcresult.ErrStopped, rpctypes.ErrGRPCStopped},
	{rpcresult.ErrTooManyRequests, rpctypes.ErrGRPCRequestTooManyRequests},
	{rpcresult.ErrNoSpace, rpctypes.ErrGRPCNoSpace},
	{rpcresult.ErrRequestTooLarge, rpctypes.ErrGRPCRequestTooLarge},
	{state.ErrTxnWork, errTxnWork},
	{state.ErrAllowance, admission.ErrResponseDropped},
	{rpcresult.ErrNoLeader, rpctypes.ErrGRPCNoLeader},
	{state.ErrMemberNotFound, rpctypes.ErrGRPCMemberNotFound},
	{state.ErrMemberRemoved, rpctypes.ErrGRPCMemberNotFound},
	{state.ErrMemberExists, rpctypes.ErrGRPCMemberExist},
	{state.ErrPeerURLExists, rpctypes.ErrGRPCPeerURLExist},
	{state.ErrMemberNotLearner, rpctypes.ErrGRPCMemberNotLearner},
	{state.ErrTooManyLearners, rpctypes.ErrGRPCTooManyLearners},
	{state.ErrLastVoter, rpctypes.ErrMemberNotEnoughStarted},
	{rpcresult.ErrNotEnoughStarted, rpctypes.ErrMemberNotEnoughStarted}, // etcd's client error, so that its code is Unknown
	{rpcresult.ErrMemberBadURLs, rpctypes.ErrGRPCMemberBadURLs},
	{rpcresult.ErrUnhealthy, rpctypes.ErrGRPCUnhealthy},
	{rpcresult.ErrLearnerNotReady, rpctypes.ErrGRPCLearnerNotReady},
	{rpcresult.ErrNotForLearner, rpctypes.ErrGRPCNotSupportedForLearner},
	{rpcresult.ErrNotLeader, rpctypes.ErrGRPCNotLeader},
	{rpcresult.ErrBadLeaderTransferee, rpctypes.ErrGRPCBadLeaderTransferee},
	{state.ErrRootUserNotExist, rpctypes.ErrGRPCRootUserNotExist},
	{state.ErrRootRoleNotExist, rpctypes.ErrGRPCRootRoleNotExist},
	{state.ErrUserAlreadyExist, rpctypes.ErrGRPCUserAlreadyExist},
	{state.ErrUserEmpty, rpctypes.ErrGRPCUserEmpty},
	{state.ErrUserNotFound, rpctypes.ErrGRPCUserNotFound},
	{state.ErrRoleAlreadyExist, rpctypes.ErrGRPCRoleAlreadyExist},
	{state.ErrRoleNotFound, rpctypes.ErrGRPCRoleNotFound},
	{state.ErrRoleEmpty, rpctypes.ErrGRPCRoleEmpty},
	{state.ErrAuthFailed, rpctypes.ErrGRPCAuthFailed},
	{state.ErrPermissionNotGiven, rpctypes.ErrGRPCPermissionNotGiven},
	{state.ErrPermissionDenied, rpctypes.ErrGRPCPermissionDenied},
	{state.ErrRoleNotGranted, rpctypes.ErrGRPCRoleNotGranted},
	{state.ErrPermissionNotGranted, rpctypes.ErrGRPCPermissionNotGranted},
	{state.ErrAuthNotEnabled, rpctypes.ErrGRPCAuthNotEnabled},
	{state.ErrInvalidAuthMgmt, rpctypes.ErrGRPCInvalidAuthMgmt},
	{state.ErrAuthOldRevision, rpctypes.ErrGRPCAuthOldRevision},
	{errInvalidToken, rpctypes.ErrGRPCInvalidAuthToken},
	{auth.ErrBusy, admission.Overloaded(codes.Unavailable, auth.ErrBusy.Error())}, // etcd's client logs in to resume a watch
	{auth.ErrThrottled, admission.Overloaded(codes.Unavailable, auth.ErrThrottled.Error())},
	{context.Canceled, rpctypes.ErrGRPCCanceled},
	{context.DeadlineExceeded, rpctypes.ErrGRPCDeadlineExceeded},
}

// wireError translates err; nil stays nil and a status error stays itself.
func wireError(err error) error {
	if err == nil {
		return nil
	}
	if refusal, ok := errors.AsType[*state.QuotaError](err); ok {
		return quotaStatus(refusal.Quota)
	}
	for _, w := range wire {
		if errors.Is(err, w.from) {
			return w.to
		}
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Error(codes.Unknown, err.Error())
}
