package metrics

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
)

// scrapeOnly is scrape for the series that begin with start.
func scrapeOnly(t *testing.T, c *Collector, start string) map[string]int {
	values := scrape(t, c)
	maps.DeleteFunc(values, func(series string, _ int) bool { return !strings.HasPrefix(series, start) })
	return values
}

func TestOutboxGaugesHaveTheMaximumOfTheLiveSeries(t *testing.T) {
	const name = "queue/mail"
	gauges := func(waiting, refused, age int) map[string]int {
		return map[string]int{
			"outbox_waiting_rows " + name:       waiting,
			"outbox_refused_rows " + name:       refused,
			"outbox_oldest_age_seconds " + name: age,
		}
	}
	m := New(Config{})
	for _, step := range []struct {
		measured hooks.Backlog
		want     map[string]int
	}{
		{hooks.Backlog{Series: 9, Ended: true}, map[string]int{}},
		{hooks.Backlog{Series: 1}, gauges(0, 0, 0)},
		{hooks.Backlog{Series: 1, Waiting: 7, Refused: 1, OldestAge: time.Minute}, gauges(7, 1, 60)},
		{hooks.Backlog{Series: 2, Waiting: 3, Refused: 2, OldestAge: time.Second}, gauges(7, 2, 60)},
		{hooks.Backlog{Series: 1, Waiting: 1}, gauges(3, 2, 1)},
		{hooks.Backlog{Series: 2, Ended: true}, gauges(1, 0, 0)},
		{hooks.Backlog{Series: 1, Ended: true}, map[string]int{}},
		{hooks.Backlog{Series: 1, Waiting: 4}, gauges(4, 0, 0)},
	} {
		step.measured.Name = name
		m.Hooks().Backlog(step.measured)
		require.Equal(t, step.want, scrapeOnly(t, m, "outbox_"), "after %+v", step.measured)
	}
}

func TestOutboxesBeyondMaxNamesShareTheirGauges(t *testing.T) {
	m := New(Config{MaxNames: 1})
	report := m.Hooks().Backlog
	report(hooks.Backlog{Name: "queue/a", Series: 1, Waiting: 1})
	report(hooks.Backlog{Name: "queue/b", Series: 2, Waiting: 5})
	report(hooks.Backlog{Name: "topic/c", Series: 3, Waiting: 3})
	require.Equal(t, map[string]int{"outbox_waiting_rows queue/a": 1, "outbox_waiting_rows (other)": 5}, scrapeOnly(t, m, "outbox_waiting"))
	report(hooks.Backlog{Name: "queue/b", Series: 2, Ended: true})
	require.Equal(t, map[string]int{"outbox_waiting_rows queue/a": 1, "outbox_waiting_rows (other)": 3}, scrapeOnly(t, m, "outbox_waiting"))
}

func TestRelayCountersStartAtZero(t *testing.T) {
	m := New(Config{})
	m.Hooks().Announce(hooks.Activity{Kind: hooks.Send, Recipe: hooks.Outbox, Name: "queue/mail"})
	require.Subset(t, scrape(t, m), map[string]int{
		"dropped_total queue/mail expired outbox":      0,
		"dropped_total queue/mail duplicate outbox":    0,
		"retried_errors_total error queue/mail outbox": 0,
		"retried_errors_total busy queue/mail outbox":  0,
	})
	require.Empty(t, scrapeOnly(t, m, "sent_total"))
}
