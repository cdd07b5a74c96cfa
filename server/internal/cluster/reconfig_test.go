package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A leader that promoted a learner and could not say so is asked again, and says that
// the member is none. That is no error then, and one otherwise.
func TestPromotionWhoseAnswerGotLost(t *testing.T) {
	c := &Cluster{stopped: t.Context()}
	current := func(context.Context) ([]*pb.Member, error) { return []*pb.Member{{ID: 1}}, nil }
	for first, want := range map[error]error{
		errors.New("the session broke"): nil,
		rpcresult.ErrNoLeader:           state.ErrMemberNotLearner,
	} {
		asked := false
		members, err := c.promoteBy(t.Context(), func() ([]byte, error) {
			if !asked {
				asked = true
				return nil, first
			}
			return []byte{byte(slices.Index(promoteErrors, state.ErrMemberNotLearner))}, nil
		}, current)
		require.Equal(t, want, err)
		require.Equal(t, want == nil, len(members) == 1)
	}
}
