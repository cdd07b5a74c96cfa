package table

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const backlogBytes = 50 << 20

func TestOutboxesOfAPoolAvoidTheLabelsThatMetASmallTable(t *testing.T) {
	for outboxes := 1; outboxes <= 2*generationsMax; outboxes++ {
		all := make([]plans, outboxes)
		observe := func(tableBytes int64) (before map[string]bool) {
			before = map[string]bool{}
			for i := range all {
				before[all[i].label("poll")] = true
				all[i].observe(tableBytes)
			}
			return before
		}
		observe(backlogBytes)
		stale := observe(0)
		require.Len(t, stale, 1, "the outboxes share a text")
		require.Equal(t, map[string]bool{"poll": true}, observe(backlogBytes))
		for i := range all {
			require.NotContains(t, stale, all[i].label("poll"))
		}
	}
}

func TestBacklogsReuseTheirLabels(t *testing.T) {
	var p plans
	texts := map[string]bool{}
	for range 100 {
		for tableBytes := int64(0); tableBytes < backlogBytes; tableBytes += 1 << 19 {
			p.observe(tableBytes)
			texts[p.label("poll")] = true
		}
	}
	require.Len(t, texts, 1+3*generationsMax)
}
