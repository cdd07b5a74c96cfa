package client

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/symptom"
)

func TestSymptomsFollowTheText(t *testing.T) {
	refusal := judge(methodPut, "a:1", true, rpctypes.ErrGRPCNotSupportedForLearner)
	expired := &SessionError{Reason: ErrSessionExpired, cause: refusal}
	for _, err := range []error{refusal, expired, unavailable(methodPut, context.Canceled, refusal)} {
		require.ErrorIs(t, err, symptom.ErrLearner)
		require.NotErrorIs(t, err, symptom.ErrHandshake)
	}
	require.NotErrorIs(t, expired, ErrNotSupported)

	closed := judge(methodPut, "a:1", true, status.Error(codes.Canceled, net.ErrClosed.Error()))
	require.ErrorIs(t, closed, symptom.ErrClosedLocally)
	require.NotErrorIs(t, closed, net.ErrClosed)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	closed.endedBy(ctx) // drops the message
	require.NotErrorIs(t, closed, symptom.ErrClosedLocally)
}
