package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDefragPrintsTheSizes(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "k", strings.Repeat("v", 1<<20))
		sh.must("", "endpoint", "hashkv") // it waits for a checkpoint
		sh.must("", "del", "k")
		sh.must("", "compact", "3")

		var sizes struct {
			Before int64 `json:"size_before_bytes"`
			After  int64 `json:"size_bytes"`
		}
		require.NoError(t, json.Unmarshal([]byte(sh.must("", "defrag", "--output=json")), &sizes))
		require.Greater(t, sizes.Before, int64(1<<20))
		require.Less(t, sizes.After, int64(1<<18))
		require.Regexp(t, `^Finished defragmenting member\[.+\]: [\d.]+ KB before, [\d.]+ KB after\n$`, sh.must("", "defrag", "--cluster"))
	})
}
