package maintenance

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMajorityOf(t *testing.T) {
	for name, c := range map[string]struct {
		votes   map[uint64]string
		members int
		right   string
		wrong   []uint64
	}{
		"all agree":             {map[uint64]string{1: "a", 2: "a", 3: "a"}, 3, "", nil},
		"one is alone":          {map[uint64]string{1: "a"}, 3, "", nil},
		"one of three":          {map[uint64]string{1: "a", 2: "b", 3: "a"}, 3, "a", []uint64{2}},
		"all differ":            {map[uint64]string{1: "a", 2: "b", 3: "c"}, 3, "", []uint64{0}},
		"one does not answer":   {map[uint64]string{1: "a", 2: "b"}, 3, "", []uint64{0}},
		"one of two":            {map[uint64]string{1: "a", 2: "b"}, 2, "", []uint64{0}},
		"three of five say so":  {map[uint64]string{1: "a", 2: "a", 3: "a", 4: "b"}, 5, "a", []uint64{4}},
		"two of five are fewer": {map[uint64]string{1: "a", 2: "a", 4: "b"}, 5, "", []uint64{0}},
	} {
		right, wrong := majorityOf(c.votes, c.members)
		require.Equal(t, c.right, right, name)
		require.Equal(t, c.wrong, wrong, name)
	}
}
