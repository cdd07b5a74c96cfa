package retention

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestTopicClock(t *testing.T) {
	// Times are in seconds. The topic clock starts at 1000, and trusts readings within 180.
	for name, c := range map[string]struct {
		readings    []int64
		clock, jump int64
	}{
		"trusted":                        {[]int64{1180}, 1180, 0},
		"trusted but earlier":            {[]int64{820}, 1000, 0},
		"jump":                           {[]int64{1181}, 1000, 1181},
		"too soon to accept":             {[]int64{5000, 5029}, 1000, 5000},
		"accepted":                       {[]int64{5000, 5030}, 5030, 0},
		"accepted, and another jump":     {[]int64{5000, 9000}, 5000, 9000},
		"accepted backward":              {[]int64{100, 130}, 130, 0},
		"discarded by a trusted reading": {[]int64{5000, 1010}, 1010, 0},
		"replaced by an earlier jump":    {[]int64{5000, 4000}, 1000, 4000},
		"replaced by an opposite jump":   {[]int64{100, 5000}, 1000, 5000},
	} {
		h := history{&store.History{Clock: 1000 * 1000}}
		for _, reading := range c.readings {
			h.observe(reading*1000, time.Hour)
		}
		require.Equal(t, c.clock*1000, h.Clock, name)
		require.Equal(t, c.jump*1000, h.Jump.At, name)
	}
}

func TestTailDate(t *testing.T) {
	for _, c := range []struct {
		lastPass, now int64
		marked        client.Revision
		ok            bool
	}{
		{now: 20_001, marked: 10, ok: true},
		{now: 20_000, marked: 10},
		{now: 20_001, marked: 9},
		{now: 20_001, marked: 10, lastPass: 1},
	} {
		h := historyUntil(9)
		h.At = c.lastPass
		date, ok := h.tailDate(limits{Age: time.Hour}, c.now, c.marked)
		require.Equal(t, c.ok, ok, "%+v", c)
		require.EqualValues(t, 20_000, date)
	}
}
