package election_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A role that lacks the key of the successor must be denied by all members of etcd, or their data would differ.
func TestCampaignComparesTheKeysThatItReads(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.NewClient(t, servertest.One(t).Endpoints(), conformance.CheckReadsOfWrites(t))
		leadership, err := election.New[string](c, "leader").Campaign(t.Context(), "me")
		require.NoError(t, err)
		require.NoError(t, leadership.Resign(t.Context()))
	})
}
