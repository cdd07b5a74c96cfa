package conn

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDiscontinuity(t *testing.T) {
	own, plain := clusterID{1, "x"}, clusterID{id: 1}
	last, seen := position{own, 500, 900, 7}, int64(520)
	for now, want := range map[position]string{
		{own, 520, 900, 0}:               "",
		{plain, 520, 900, 0}:             "", // a missing identity says nothing
		{own, 50_000, 901, 0}:            "", // one entry of Latchkey
		{own, 1 << 40, 1 << 30, 0}:       "", // a year without a check
		{own, 0, 0, 0}:                   "", // no leader
		{own, 1 << 40, 0, 7}:             "", // no status
		{clusterID{id: 2}, 0, 0, 0}:      "the cluster id changed from 1/x to 2",
		{clusterID{1, "y"}, 600, 950, 0}: "the cluster id changed from 1/x to 1/y",
		{own, 519, 5000, 0}:              "the revision went back from 520 to 519",
		{own, 519, 0, 0}:                 "the revision went back from 520 to 519",
		{own, 600, 0, 2}:                 "the raft term went back from 7 to 2",
		{own, 600, 12, 0}:                "the raft index went back from 900 to 12",
		{own, 1_000_000_510, 1_000, 0}:   "the revision jumped from 500 to 1000000510",
	} {
		require.Equal(t, want, discontinuity(last, seen, now), "%+v", now)
	}
	require.Empty(t, discontinuity(position{}, 0, position{own, 1 << 40, 3, 0}), "the first check")
	require.Empty(t, discontinuity(position{plain, 500, 900, 0}, 0, position{own, 500, 901, 0}), "an upgrade adds an identity")
}

func TestPin(t *testing.T) {
	for text, allowed := range map[string][3]bool{"": {true, true, true}, "ab": {true, true, false}, "ab/x": {false, true, false}} {
		pin, err := parsePin(text)
		require.NoError(t, err)
		require.Equal(t, allowed, [3]bool{pin.allows(clusterID{id: 0xab}), pin.allows(clusterID{0xab, "x"}), pin.allows(clusterID{1, "x"})}, text)
	}
	for _, text := range []string{"prod", "0", "ab/", "/x", " "} {
		_, err := parsePin(text)
		require.ErrorContains(t, err, "Config.ClusterID", text)
	}
}

func TestSightingIsReplaced(t *testing.T) {
	at := func(revision int64) position { return position{clusterID: clusterID{id: 1}, revision: revision} }
	known := knowledge{position: at(100)}
	for _, c := range []struct {
		name       string
		seen       int64 // on connection 1
		generation uint64
		proxied    bool
		want       bool
	}{
		{"behind, and a new connection", 5, 2, false, true},
		{"behind, and grown on the same connection", 5, 1, false, false},
		{"behind, through a proxy", 5, 1, true, true},
		{"ahead, and grown", 150, 2, false, false},
		{"ahead, and gone back", 5000, 1, false, true},
	} {
		o := observation{position: at(200), generation: c.generation, proxied: c.proxied}
		require.Equal(t, c.want, sighting{at(c.seen), 1}.replacedBy(o, known), c.name)
	}
}
