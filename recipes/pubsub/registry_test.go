package pubsub_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		all := []string{"a", "a/b", "a/b/c", "a/c", "ab/c", "b"}
		for _, name := range all {
			_, err := pubsub.Open[string](t.Context(), c, name, pubsub.Unlimited())
			require.NoError(t, err)
		}
		for pattern, want := range map[string][]string{
			"a":    {"a"},
			"a/b":  {"a/b"},
			"*":    {"a", "b"},
			"*/b":  {"a/b"},
			"a/*":  {"a/b", "a/c"},
			"**":   all,
			"a/**": {"a/b", "a/b/c", "a/c"},
		} {
			var names []string
			for info, err := range pubsub.List(t.Context(), c, pattern) {
				require.NoError(t, err)
				names = append(names, info.Name)
			}
			require.Equal(t, want, names, pattern)
		}
	})
}
