package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A leader that promoted a learner and could not say so is asked again, and says that
// the member is none. That is no error then, and one otherwise.
func TestPromotionWhoseAnswerGotLost(t *testing.T) {
	m := state.New(state.Config{})
	m.Apply(1, 1, []state.Command{{Kind: state.KindMemberAdd, Request: &state.MemberChange{ID: 1, PeerURLs: []string{"http://a:2380"}}}})
	c := &Cluster{stopped: t.Context(), cfg: Config{Node: caughtUp{}, Store: node.NewStore(m)}}
	for first, want := range map[error]error{
		errors.New("the session broke"): nil,
		rpc.ErrNoLeader:                 state.ErrMemberNotLearner,
	} {
		asked := false
		members, err := c.promoteBy(t.Context(), func() ([]byte, error) {
			if !asked {
				asked = true
				return nil, first
			}
			return []byte{byte(slices.Index(promoteErrors, state.ErrMemberNotLearner))}, nil
		})
		require.Equal(t, want, err)
		require.Equal(t, want == nil, len(members) == 1)
	}
}

// caughtUp is a node that has applied everything.
type caughtUp struct{ Node }

func (caughtUp) Confirm(context.Context) error { return nil }
