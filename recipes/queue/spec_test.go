package queue_test

import (
	"strings"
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
		{"0 12 */1 * 5", "2026-01-02T13:00:00Z", "2026-01-09T12:00:00Z"},     // the weekday alone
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

// The days are those on which a crontab or robfig/cron fires.
func TestScheduleDays(t *testing.T) {
	const mondays, odd = "1 8", "1 3 5 7 9"
	const all = "1 2 3 4 5 6 7 8 9"
	for fields, want := range map[string]string{
		"? * MON": mondays, "*/1 * mon": mondays, "*/01 * 1": mondays, "*,3 * 1": mondays, "?/1 ? 1": mondays,
		"*/2 * *": odd, "*/2 * ?": odd, "1/2 * *": odd, "1-31/2 * */1": odd,
		"1-31 * mon": all, "3 * 0-6": all, "3 * 1-7": all, "? * ?": all, "1,* * 0-7": all,
		"1-31/2 * mon": "1 3 5 7 8 9", "2,*/4 * sun": "1 2 5 7 9", "* * */2": "2 4 6 7 9",
		"* * 1/2": "1 3 5 8", "* * fri/1": "5 6", "* * 1-7/2": "1 3 5 7 8", "* * 6-7": "6 7", "* 2/3 7/2": "7",
	} {
		s, err := queue.ParseSchedule("0 0 " + fields)
		require.NoError(t, err, fields)
		var days []string
		monday := time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC)
		for tick := s.Next(monday.Add(-time.Second)); tick.Before(monday.AddDate(0, 0, 9)); tick = s.Next(tick) {
			days = append(days, tick.Format("2"))
		}
		require.Equal(t, want, strings.Join(days, " "), fields)
	}
}

func TestScheduleErrors(t *testing.T) {
	for reason, specs := range map[string][]string{
		"must have 5":       {"", "* * * *", "* * * * * *", "0 0 * * * backup.sh"},
		"invalid value":     {"60 * * * *", "* 24 * * *", "* * 0 * *", "* * * 13 *", "* * * * 8", "a * * * *", "1- * * * *", "0 0 L * ?"},
		"three letters":     {"0 0 * * monday"},
		"invalid range":     {"5-1 * * * *", "* * * * sat-mon"},
		"invalid step":      {"*/0 * * * *"},
		"no date matches":   {"0 0 30 2 *", "0 0 30 2 ?"},
		"at least 1s":       {"@every 10ms"},
		`"@every 24h"`:      {"@every x", "@every 1d"},
		"unknown shorthand": {"@fortnightly", "@reboot"},
		"IANA name":         {"TZ=Nowhere/Else * * * * *"},

		"a crontab fires if both match":        {"0 0 1-7 * */7", "0 0 */100,1-7 * MON", "0 0 */2 * 0-6", "0 0 */2 * */2", "0 0 */2 * 7"},
		"robfig/cron fires if both match":      {"0 0 1,* * MON", "0 0 13 * 5,*/1"},
		`write day "1-31/2" and weekday "mon"`: {"TZ=UTC 0 0 */2 * MON"},
	} {
		for _, spec := range specs {
			s, err := queue.ParseSchedule(spec)
			require.ErrorContains(t, err, reason, "%q", spec)
			require.Nil(t, s)
		}
	}
}
