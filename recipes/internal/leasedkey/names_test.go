package leasedkey

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

func TestJudgeRequiresTheLeaseInTheName(t *testing.T) {
	for _, c := range []struct {
		key    string
		lease  client.LeaseID
		kind   Kind
		recipe string
	}{
		{"a/4711", 0x4711, Contender, ""},
		{"a/4711", 0, Data, layout.Unknown},
		{"a/0", 0, Data, layout.Unknown},
		{"a/4711", 7, Data, layout.Unknown},
		{"a/4711.2", 0x4711, Foreign, "semaphore"},
		{"a/4711.2", 0, Data, layout.Unknown},
		{"a/b.limit", 0, Nested, ""},
	} {
		k, recipe := Judge("a/", client.KV{Key: c.key, Lease: c.lease})
		require.Equal(t, c.kind, k, "%+v", c)
		require.Equal(t, c.recipe, recipe, "%+v", c)
	}
}

func TestClassify(t *testing.T) {
	for rest, want := range map[string]struct {
		kind   Kind
		recipe string
	}{
		"694d9a1c5f3b0a12": {Contender, ""},
		"1":                {Contender, ""},
		"b/694d9a1c":       {Nested, ""},
		"b/c/d":            {Nested, ""},
		"read/694d9a1c":    {Foreign, "read-write lock"},
		"write/694d9a1c.3": {Foreign, "read-write lock"},
		"g/1/m/694d9a1c":   {Foreign, "barrier"},
		"d/x":              {Foreign, "latch"},
		"694d9a1c.2":       {Foreign, "semaphore"},
		"b.limit":          {Nested, ""},
		"c.delay":          {Nested, ""}, // though c is hexadecimal
		"c.2.limit":        {Nested, ""},
		"settings":         {Foreign, "unknown"},
		"":                 {Foreign, "unknown"},
	} {
		k, recipe := Classify(rest)
		require.Equal(t, want.kind, k, "%q", rest)
		require.Equal(t, want.recipe, recipe, "%q", rest)
	}
}
