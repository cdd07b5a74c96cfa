package errpattern

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyNumbersAreIgnored(t *testing.T) {
	require.Equal(t, Of("dial 10.0.0.1:443: job 8f14e45f took 15ms"), Of("dial 10.0.3.27:80: job a1 took 2s"))
	for text, other := range map[string]string{"timeout": "timeout again", "500": "", "row 7": "row ", "\xff": "\xfe"} {
		require.NotEqual(t, Of(text), Of(other))
	}
}
