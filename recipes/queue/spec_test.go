package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestScheduleNext(t *testing.T) {
	for _, c := range []struct{ spec, from, want string }{
		{"* * * * *", "2026-02-28T23:59:30Z", "2026-03-01T00:00:00Z"},
		{"*/15 * * * *", "2026-01-01T10:15:00Z", "2026-01-01T10:30:00Z"},
		{"5,50 8-10 * * *", "2026-01-01T10:50:00Z", "2026-01-02T08:05:00Z"},
		{"0 0 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T00:00:00Z"},
		{"30 6 * * mon-fri", "2026-01-02T06:30:00Z", "2026-01-05T06:30:00Z"}, // a Friday
		{"0 12 13 * fri", "2026-01-01T00:00:00Z", "2026-01-02T12:00:00Z"},    // either
		{"0 12 */2 * 5", "2026-01-01T13:00:00Z", "2026-01-02T12:00:00Z"},     // either, as a step is a restriction
		{"0 12 */2 * 5", "2026-01-02T13:00:00Z", "2026-01-03T12:00:00Z"},
		{"0 12 10 * */3", "2026-01-01T13:00:00Z", "2026-01-03T12:00:00Z"},
		{"0 12 */1 * 5", "2026-01-02T13:00:00Z", "2026-01-09T12:00:00Z"}, // the weekday alone
		{"0 0 * * 7", "2026-01-01T00:00:00Z", "2026-01-04T00:00:00Z"},
		{"10/20 0 1 jan,jul *", "2026-01-01T00:10:00Z", "2026-01-01T00:30:00Z"},
		{"@monthly", "2026-01-31T00:00:00Z", "2026-02-01T00:00:00Z"},
		{"@every 90s", "1970-01-01T00:01:30Z", "1970-01-01T00:03:00Z"},
		{"@every 1h", "2026-01-01T10:00:01Z", "2026-01-01T11:00:00Z"},
		{"TZ=Europe/Berlin 30 2 * * *", "2026-03-28T12:00:00Z", "2026-03-29T01:00:00Z"}, // 02:30 is left out: at 03:00
		{"TZ=Europe/Berlin 30 2 * * *", "2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"},
		{"TZ=Europe/Berlin 30 * * * *", "2026-03-29T00:30:00Z", "2026-03-29T01:30:00Z"},
		{"TZ=Europe/Berlin */5 2 * * *", "2026-03-29T00:59:00Z", "2026-03-29T01:00:00Z"},
		{"TZ=Europe/Berlin */5 * * * *", "2026-10-25T00:55:00Z", "2026-10-25T01:00:00Z"},
		{"TZ=Europe/Berlin 0 0-23 * * *", "2026-10-25T00:00:00Z", "2026-10-25T01:00:00Z"},
		{"TZ=America/Santiago @daily", "2026-09-05T04:00:00Z", "2026-09-06T04:00:00Z"},
		{"TZ=America/New_York 0 0 2 1 *", "2040-12-31T12:00:00Z", "2041-01-02T05:00:00Z"},
		{"CRON_TZ=Asia/Kolkata\t0 9 * * *\r\n", "2026-01-01T00:00:00Z", "2026-01-01T03:30:00Z"},
		{"0 0 * * FRI-SUN", "2026-01-03T00:00:00Z", "2026-01-04T00:00:00Z"},
		{"0 0 * * FRI-SUN", "2026-01-04T00:00:00Z", "2026-01-09T00:00:00Z"},
		{"0 0 * * sun-sun", "2026-01-04T00:00:00Z", "2026-01-11T00:00:00Z"},
		{"1/9223372036854775807 * * * *", "2026-01-01T00:01:00Z", "2026-01-01T01:01:00Z"},
		{"TZ=Europe/Berlin 30 2 * * *", "2026-10-24T12:00:00Z", "2026-10-25T00:30:00Z"},
		{"TZ=Europe/Berlin 30 2 * * *", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"}, // not at the second 02:30
		// A Friday; the Sunday begins at one o'clock there.
		{"TZ=America/Santiago 0 9 * * mon-fri", "2026-09-04T14:00:00Z", "2026-09-07T12:00:00Z"},
	} {
		s, err := queue.ParseSchedule(c.spec)
		require.NoError(t, err, c.spec)
		from, err := time.Parse(time.RFC3339, c.from)
		require.NoError(t, err)
		require.Equal(t, c.want, s.Next(from).UTC().Format(time.RFC3339), "%s after %s", c.spec, c.from)
	}
}

// Whatever the clocks do, a time of day fires once a day, and an interval keeps its length.
func TestScheduleOverAYear(t *testing.T) {
	zones := []string{"Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Antarctica/Troll", "Europe/Dublin"}
	for _, zone := range testrun.Size(zones[:2], zones, zones) {
		loc, err := time.LoadLocation(zone)
		require.NoError(t, err)
		begin := time.Date(2028, 1, 1, 0, 0, 0, 0, loc).Add(-time.Second)
		for _, at := range []string{"0 0", "30 0", "15 1", "45 1", "0 2", "15 2", "30 2", "0 3", "30 23"} {
			s, err := queue.ParseSchedule("CRON_TZ=" + zone + " " + at + " * * *")
			require.NoError(t, err)
			for day, tick := 1, s.Next(begin); day <= 366; day, tick = day+1, s.Next(tick) {
				require.Equal(t, day, tick.In(loc).YearDay(), "%s in %s: %v", at, zone, tick)
			}
		}
		s, err := queue.ParseSchedule("CRON_TZ=" + zone + " */30 * * * *")
		require.NoError(t, err)
		for tick := s.Next(begin); tick.Year() < 2029; tick = tick.Add(30 * time.Minute) {
			if next := s.Next(tick); next.Sub(tick) != 30*time.Minute {
				t.Fatalf("%s: %v follows %v", zone, next, tick)
			}
		}
	}
}

func TestScheduleErrors(t *testing.T) {
	for _, spec := range []string{
		"", "* * * *", "* * * * * *", "60 * * * *", "* 24 * * *", "* * 0 * *", "* * * 13 *", "* * * * 8", "5-1 * * * *",
		"*/0 * * * *", "a * * * *", "0 0 30 2 *", "@every 10ms", "@every x", "@fortnightly", "TZ=Nowhere/Else * * * * *", "1- * * * *",
	} {
		_, err := queue.ParseSchedule(spec)
		require.Error(t, err, "%q", spec)
	}
}
