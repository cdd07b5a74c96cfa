package counter

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestRecoveredSince(t *testing.T) {
	for name, c := range map[string]struct {
		written, now client.Revision
		term         uint64
		want         bool
	}{
		"many writes":                        {5, 9e11, 7, false},
		"first recovery":                     {5, 3e12, 3e9, true},
		"missing key":                        {0, 3e12, 3e9, false},
		"many writes after a recovery":       {3e12, 4e12, 3e9 + 900, false},
		"many elections after a recovery":    {3e12, 3e12 + 9e5, 3e9 + 1e6, false},
		"second recovery, a minute later":    {3e12, 3e12 + 6e6, 3e9 + 6000, true},
		"writes after a microsecond jump":    {18e14, 18e14 + 9e8, 7, false},
		"second microsecond jump":            {18e14, 18e14 + 36e8, 7, true},
		"recovery of a store that it raised": {18e14, 18e14 + 36e8, 3e9, true},
	} {
		got, err := recoveredSince(c.written, c.now, func() (uint64, error) { return c.term, nil })
		require.NoError(t, err)
		require.Equal(t, c.want, got, name)
	}
}
