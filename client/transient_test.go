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
)

func TestIsTransient(t *testing.T) {
	answer := func(err error) error { return fmt.Errorf("wrapped: %w", judge(methodPut, "m", true, err)) }
	lost := func(reason, cause error) error { return &SessionError{Reason: reason, cause: cause} }
	for _, err := range []error{
		answer(rpctypes.ErrGRPCNoLeader), answer(rpctypes.ErrGRPCTimeout), answer(rpctypes.ErrGRPCNoSpace),
		answer(rpctypes.ErrGRPCRequestTooManyRequests), answer(rpctypes.ErrGRPCCorrupt), answer(rpctypes.ErrGRPCLeaseNotFound),
		answer(rpctypes.ErrGRPCInvalidAuthToken), answer(rpctypes.ErrGRPCAuthOldRevision),
		answer(status.Error(codes.Unauthenticated, conn.TextNoToken+"the identity provider is down")),
		judge(methodRange, "m", true, status.Error(codes.DeadlineExceeded, "")),
		judge(methodRange, "m", true, status.Error(codes.Unknown, "raft: stopped")),
		&CompactedError{}, lost(ErrSessionExpired, nil), lost(ErrSessionRevoked, nil), lost(ErrClusterChanged, errors.New("id")),
		lost(ErrSessionExpired, answer(rpctypes.ErrGRPCInvalidAuthToken)),
	} {
		require.True(t, IsTransient(err), "%v", err)
	}
	for _, err := range []error{
		nil, errors.New("the program's own"), context.Canceled, context.DeadlineExceeded, ErrNotFound, ErrLimit,
		answer(rpctypes.ErrGRPCPermissionDenied), answer(rpctypes.ErrGRPCAuthFailed), answer(rpctypes.ErrGRPCUserEmpty),
		answer(rpctypes.ErrGRPCRequestTooLarge), answer(rpctypes.ErrGRPCEmptyKey),
		&Error{Kind: ErrClosed, Uncertain: true}, errors.Join(ErrUncertain, answer(rpctypes.ErrGRPCPermissionDenied)),
		lost(ErrSessionClosed, nil), lost(ErrClosed, nil), lost(ErrSessionExpired, answer(rpctypes.ErrGRPCAuthFailed)),
	} {
		require.False(t, IsTransient(err), "%v", err)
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
