package cli

import (
	"encoding/json"
	"fmt"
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

// A compaction keeps the deletions of its own revision. The command says how to get their space back.
func TestDefragExplainsAFileThatStaysLarge(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		const keys = 17
		for i := range keys {
			sh.must("", "put", fmt.Sprint("k/", i, strings.Repeat("k", 1<<20)), "v")
		}
		const deletion = keys + 2
		sh.must("", "del", "k/", "--prefix")
		sh.must("", "compact", fmt.Sprint(deletion))
		code, _, errOut := sh.run("", "defrag")
		require.Zero(t, code)
		require.Contains(t, errOut, "a revision after the last deletion")

		sh.must("", "put", "other", "v")
		sh.must("", "compact", fmt.Sprint(deletion+1))
		require.Contains(t, sh.must("", "defrag"), "KB after")
	})
}
