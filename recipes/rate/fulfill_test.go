package rate

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWhatAClaimGets(t *testing.T) {
	const second = 1_000_000
	const at = 100 * second
	s := settings{limit: 1, burst: 10}
	for name, test := range map[string]struct {
		tokens float64
		dueBy  int64
		want   grant
	}{
		"all permits":          {tokens: 5, want: grant{Tokens: 0, At: at, Permits: 5}},
		"the least":            {tokens: 4, want: grant{Tokens: 2, At: at, Permits: 2}},
		"a reservation":        {tokens: 1, dueBy: at + second, want: grant{Tokens: -1, At: at, Permits: 2}},
		"due too late":         {tokens: 1, dueBy: at + second - 1},
		"behind a reservation": {tokens: -1, dueBy: at + 3*second, want: grant{Tokens: -3, At: at, Permits: 2}},
	} {
		want := record{Tokens: test.tokens, At: at, TTL: 4}
		ch := change{left: want}
		ch.fulfill(claim{id: "a", Permits: 5, Least: 2, DueBy: test.dueBy, Expires: at, TTL: 60}, s)
		require.Equal(t, test.want, ch.grants["a"], name)
		require.Empty(t, ch.expired, name)

		if test.want.Permits > 0 {
			want = record{Tokens: test.want.Tokens, At: at, TTL: 60}
		}
		require.Equal(t, want, ch.left, name)
	}
}

func TestClaimReservesNoMoreThanTheBurst(t *testing.T) {
	s := settings{limit: 1, burst: 10}
	require.Zero(t, s.permitsFor(claim{Permits: 11, Least: 11, DueBy: atMax}, record{Tokens: 10, At: 1}))
}
