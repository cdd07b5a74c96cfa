package subscribe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestGapIsRepeatedAfterMessagesThatWereBeingDeleted(t *testing.T) {
	var g gaps
	g.add(20)
	var reported []client.Revision
	for _, revision := range []client.Revision{12, 15, 20, 21, 22} {
		if g.take(store.Offset{Revision: revision}) {
			reported = append(reported, revision)
		}
	}
	require.Equal(t, []client.Revision{12, 21}, reported)
}
