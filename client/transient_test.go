package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

func TestErrorsHaveTheirClass(t *testing.T) {
	answer := func(err error) error { return fmt.Errorf("wrapped: %w", judge(methodPut, "m", true, err)) }
	lost := func(reason, cause error) error { return &SessionError{Reason: reason, cause: cause} }
	uncertainAnd := func(err error) error { return errors.Join(answer(rpctypes.ErrGRPCTimeout), answer(err)) }
	transient := map[errclass.Class][]error{
		errclass.Outage: {
			answer(rpctypes.ErrGRPCNoLeader), answer(rpctypes.ErrGRPCTimeout), answer(rpctypes.ErrGRPCRequestTooManyRequests),
			judge(methodRange, "m", true, status.Error(codes.DeadlineExceeded, "")), answer(status.Error(codes.Unknown, "raft: stopped")),
			uncertainAnd(rpctypes.ErrGRPCInvalidAuthToken),
		},
		errclass.Stale: {
			answer(rpctypes.ErrGRPCCorrupt), answer(rpctypes.ErrGRPCLeaseNotFound),
			answer(rpctypes.ErrGRPCInvalidAuthToken), answer(rpctypes.ErrGRPCAuthOldRevision),
			answer(status.Error(codes.Unauthenticated, conn.TextNoToken+"the identity provider is down")),
			judge(methodRange, "m", true, status.Error(codes.Unknown, "raft: stopped")),
			&CompactedError{}, lost(ErrSessionExpired, nil), lost(ErrSessionRevoked, nil),
			lost(ErrSessionExpired, answer(rpctypes.ErrGRPCInvalidAuthToken)),
		},
		errclass.Full:     {answer(rpctypes.ErrGRPCNoSpace), uncertainAnd(rpctypes.ErrGRPCNoSpace)},
		errclass.Replaced: {lost(ErrClusterChanged, errors.New("id")), errors.Join(ErrUncertain, ErrClusterChanged)},
	}
	others := map[errclass.Class][]error{
		0:                 {nil},
		errclass.TimedOut: {context.DeadlineExceeded},
		errclass.Denied: {
			answer(rpctypes.ErrGRPCPermissionDenied), answer(rpctypes.ErrGRPCAuthFailed), answer(rpctypes.ErrGRPCUserEmpty),
			uncertainAnd(rpctypes.ErrGRPCPermissionDenied), uncertainAnd(rpctypes.ErrGRPCAuthFailed),
			lost(ErrSessionExpired, answer(rpctypes.ErrGRPCAuthFailed)),
		},
		errclass.Permanent: {
			errors.New("the program's own"), context.Canceled, ErrNotFound, ErrLimit,
			answer(rpctypes.ErrGRPCRequestTooLarge), answer(rpctypes.ErrGRPCEmptyKey), &Error{Kind: ErrClosed, Uncertain: true},
			lost(ErrSessionClosed, nil), lost(ErrClosed, nil),
		},
	}
	for isTransient, classes := range map[bool]map[errclass.Class][]error{true: transient, false: others} {
		for class, errs := range classes {
			for _, err := range errs {
				require.Equal(t, class, errclass.Of(err), "%v", err)
				require.Equal(t, isTransient, IsTransient(err), "%v", err)
			}
		}
	}
}

func TestRequestTimeoutIsTransient(t *testing.T) {
	inBubble(t, 1, nil, func(ctx context.Context, fake *fakeCluster, c *Client) {
		fake.members["a"].set(func(m *fakeMember) {
			m.slow = func(method string) time.Duration { return map[string]time.Duration{"Range": time.Minute}[method] }
		})
		_, err := c.Get(ctx, "k")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, ErrUnavailable)
		require.True(t, IsTransient(err))
	})
}
