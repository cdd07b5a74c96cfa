package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// After a change of leader, a member that has joined a restored cluster early may be the one to found it.
func TestJoinerOfAnUnfoundedRestoreRaisesTheRevision(t *testing.T) {
	advances := func(v identity.View) bool { return joiner(identity.Decision{Cluster: v}).Record.Advance }
	require.True(t, advances(identity.View{HasKeys: true}))
	require.False(t, advances(identity.View{HasKeys: true, ID: 7}), "founded")
	require.True(t, advances(identity.View{}), "the view of another joiner")
}
