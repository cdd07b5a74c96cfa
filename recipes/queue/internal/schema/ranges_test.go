package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyConsecutiveItemsShareADeletion(t *testing.T) {
	const (
		lane  = "i/0001/00/"
		first = lane + "0000000000000007-0000abcd-00000000000f"
	)
	for name, c := range map[string]struct {
		next   string
		shares bool
	}{
		"the next count":       {lane + "0000000000000007-0000abcd-000000000010", true},
		"a gap":                {lane + "0000000000000007-0000abcd-000000000011", false},
		"another writer":       {lane + "0000000000000007-0000abce-000000000010", false},
		"another seed":         {lane + "0000000000000008-0000abcd-000000000010", false},
		"another lane":         {"i/0001/01/0000000000000007-0000abcd-000000000010", false},
		"a job out of a chunk": {lane + "0000000000000007-0000abcd-000000000010.1", false},
	} {
		want := []Op{Delete(first), Delete(c.next)}
		if c.shares {
			want = []Op{{Kind: OpDelete, Key: first, End: c.next + "\x00"}}
		}
		require.Equal(t, want, DeleteItems([]string{c.next, first}), name)
	}
}

func TestJobsOutOfAChunkShareNoDeletion(t *testing.T) {
	const chunk = "i/0001/t/0000000000000001/0000000000000007-0000abcd-00000000000fx9"
	require.Len(t, DeleteItems([]string{chunk + ".1", chunk + ".2"}), 2)
}
