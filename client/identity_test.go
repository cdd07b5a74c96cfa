package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDiscontinuity(t *testing.T) {
	last, seen := position{cluster: 1, revision: 500, index: 900}, int64(520)
	for now, want := range map[position]string{
		{1, 520, 900}:             "",
		{1, 50_000, 901}:          "", // one entry of Latchkey
		{1, 1 << 40, 1 << 30}:     "", // a year without a check
		{1, 0, 0}:                 "", // no status
		{2, 0, 0}:                 "the cluster id changed from 1 to 2",
		{1, 519, 5000}:            "the revision went back from 520 to 519",
		{1, 600, 12}:              "the raft index went back from 900 to 12",
		{1, 1_000_000_510, 1_000}: "the revision jumped from 500 to 1000000510",
	} {
		require.Equal(t, want, discontinuity(last, seen, now), "%+v", now)
	}
	require.Empty(t, discontinuity(position{}, 0, position{7, 1 << 40, 3}), "the first check")
}
