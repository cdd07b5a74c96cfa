package queue

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Schedule determines when a cron entry fires.
type Schedule struct {
	every time.Duration // if it is set, the rest is not
	// Bits of the values that match.
	minute, hour, day, month, weekday uint64
	anyDay, anyWeekday                bool // the field was a star
	repeats                           bool // it fires again in a time that is repeated when clocks go back
	zone                              *time.Location
}

const (
	// everyMin is the shortest interval of @every.
	everyMin  = time.Second
	everyHour = 1<<24 - 1
	// searchYears limits the search for the next tick: leap days come at least every eight years.
	searchYears = 9
)

// field is a part of a specification.
type field struct {
	name     string
	low, top int
	names    []string // for low and up
}

var fields = [...]field{
	{name: "minute", top: 59},
	{name: "hour", top: 23},
	{name: "day", low: 1, top: 31},
	{name: "month", low: 1, top: 12, names: []string{"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"}},
	{name: "weekday", top: 7, names: []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}},
}

// shorthands are specifications by name.
var shorthands = map[string]string{
	"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *",
	"@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}

// ParseSchedule parses a cron specification with the five fields "minute hour day month weekday". A field is "*", a
// number, a range "1-5" or a list "1,15", optionally with a step such as "*/10". Months and weekdays can be given by
// their first three letters. Sunday is 0 or 7, and can be at either end of a range ("fri-sun"). If both day and weekday
// are restricted, also by a step, either may match.
// "@hourly", "@daily", "@weekly", "@monthly" and "@yearly" are shorthands. "@every
// 90s" fires at multiples of a duration, at least one second, since 1970.
//
// Times are in UTC unless the specification starts with a zone, as in "CRON_TZ=Europe/Berlin " or "TZ=Europe/Berlin ".
// When clocks go forward, skipped times fire once, at the change; a schedule for every hour simply continues. When
// clocks go back, a fixed time such as "30 2 * * *" fires only the first time, while a schedule for every hour, or with
// "*" in its minute or hour, continues through the repeated time.
func ParseSchedule(spec string) (*Schedule, error) {
	s := &Schedule{zone: time.UTC}
	words := strings.Fields(spec)
	if len(words) > 0 {
		if key, name, ok := strings.Cut(words[0], "="); ok && (strings.EqualFold(key, "TZ") || strings.EqualFold(key, "CRON_TZ")) {
			loc, err := time.LoadLocation(name)
			if err != nil {
				return nil, fmt.Errorf("schedule %q: %w; use an IANA name such as Europe/London", spec, err)
			}
			s.zone, words = loc, words[1:]
		}
	}
	rest := strings.ToLower(strings.Join(words, " "))
	if d, ok := strings.CutPrefix(rest, "@every "); ok {
		every, err := time.ParseDuration(d)
		if err != nil || every < everyMin {
			return nil, fmt.Errorf("schedule %q: @every needs a duration of at least 1s", spec)
		}
		s.every = every.Truncate(time.Millisecond)
		return s, nil
	}
	if long, ok := shorthands[rest]; ok {
		rest = long
	}
	parts := strings.Fields(rest)
	if len(parts) != len(fields) {
		return nil, fmt.Errorf("schedule %q: has %d fields; must have %d (minute hour day month weekday), or be like \"@every 30s\"",
			spec, len(parts), len(fields))
	}
	for i, target := range []*uint64{&s.minute, &s.hour, &s.day, &s.month, &s.weekday} {
		set, err := fields[i].parse(parts[i])
		if err != nil {
			return nil, fmt.Errorf("schedule %q: %w", spec, err)
		}
		*target = set
	}
	if s.weekday&(1<<7) != 0 {
		s.weekday |= 1
	}
	s.anyDay, s.anyWeekday = isStar(parts[2]), isStar(parts[4])
	s.repeats = s.hour == everyHour || strings.HasPrefix(parts[0], "*") || strings.HasPrefix(parts[1], "*")
	if s.nextOnWall(time.Unix(0, 0).UTC()).IsZero() {
		return nil, fmt.Errorf("schedule %q: no date matches", spec)
	}
	return s, nil
}

// isStar reports whether a field is no restriction. A star with a step above one is.
func isStar(text string) bool {
	return slices.ContainsFunc(strings.Split(text, ","), func(part string) bool { return part == "*" || part == "*/1" })
}

func (f field) parse(text string) (set uint64, err error) {
	for part := range strings.SplitSeq(text, ",") {
		span, step, stepped := strings.Cut(part, "/")
		n := 1
		if stepped {
			if n, err = strconv.Atoi(step); err != nil || n < 1 {
				return 0, fmt.Errorf("%s: invalid step %q; must be a positive integer", f.name, step)
			}
		}
		low, top := f.low, f.top
		if span != "*" {
			first, last, ranged := strings.Cut(span, "-")
			if low, err = f.value(first); err != nil {
				return 0, err
			}
			switch {
			case ranged:
				if top, err = f.value(last); err != nil {
					return 0, err
				}
			case !stepped:
				top = low
			}
		}
		if f.name == "weekday" && low > 0 && top == 0 {
			top = 7 // Sunday ends the range
		}
		if low > top {
			return 0, fmt.Errorf("%s: invalid range %q; it must not start after its end", f.name, part)
		}
		for v := low; v <= top; v += min(n, f.top+1) {
			set |= 1 << v
		}
	}
	return set, nil
}

func (f field) value(text string) (int, error) {
	for i, name := range f.names {
		if text == name {
			return f.low + i, nil
		}
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < f.low || n > f.top {
		return 0, fmt.Errorf("%s: invalid value %q; must be %d to %d", f.name, text, f.low, f.top)
	}
	return n, nil
}

// Next returns the first time after t at which the schedule fires.
func (s *Schedule) Next(t time.Time) time.Time {
	if s.every > 0 {
		step := s.every.Milliseconds()
		return time.UnixMilli((t.UnixMilli()/step + 1) * step)
	}
	from := t.Truncate(time.Minute).Add(time.Minute).In(s.zone)
	// Each round searches one period in which the zone's offset is constant.
	for limit := from.AddDate(searchYears, 0, 0); from.Before(limit); {
		start, end := from.ZoneBounds()
		offset := offsetAt(from)
		wall := from.UTC().Add(offset)
		if !start.IsZero() {
			reached := start.UTC().Add(offsetAt(start.Add(-time.Second))) // what the clock showed before the change
			switch {
			case reached.After(wall) && !s.repeats:
				wall = reached
			case from.Equal(start) && s.hour != everyHour && s.nextOnWall(reached).Before(wall):
				return start
			}
		}
		next := s.nextOnWall(wall)
		if next.IsZero() {
			break
		}
		if !end.IsZero() && !end.After(from) {
			end = from.Add(time.Hour) // on the last day of a leap year, ZoneBounds can report an end that has passed
		}
		if next = next.Add(-offset).In(s.zone); end.IsZero() || next.Before(end) {
			return next
		}
		from = end
	}
	return time.Time{}
}

// id is the same for specifications that differ only in notation.
func (s *Schedule) id() string {
	return fmt.Sprintf("%d %x %x %x %x %x %s", s.every.Milliseconds(), s.minute, s.hour, s.day, s.month, s.weekday&0x7f, s.zone)
}

func offsetAt(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}

// nextOnWall returns the first match at or after t, or the zero time. Both are wall
// clock readings, expressed in UTC.
func (s *Schedule) nextOnWall(t time.Time) time.Time {
	for limit := t.AddDate(searchYears, 0, 0); t.Before(limit); {
		switch {
		case s.month&(1<<int(t.Month())) == 0, !s.onDay(t):
			t = time.Date(t.Year(), t.Month(), t.Day()+1, 0, 0, 0, 0, time.UTC)
		case s.hour&(1<<t.Hour()) == 0:
			t = t.Truncate(time.Hour).Add(time.Hour)
		case s.minute&(1<<t.Minute()) == 0:
			t = t.Add(time.Minute)
		default:
			return t
		}
	}
	return time.Time{}
}

// latest returns the last tick from first up to now; first is a tick that is not after now.
func (s *Schedule) latest(first, now time.Time) time.Time {
	// Searching backwards keeps this cheap however many ticks have passed.
	for back := time.Second; back > 0 && now.Add(-back).After(first); back *= 2 {
		if tick := s.Next(now.Add(-back)); !tick.IsZero() && !tick.After(now) {
			first = tick
			break
		}
	}
	for tick := s.Next(first); !tick.IsZero() && !tick.After(now); tick = s.Next(tick) {
		first = tick
	}
	return first
}

func (s *Schedule) onDay(t time.Time) bool {
	day, weekday := s.day&(1<<t.Day()) != 0, s.weekday&(1<<int(t.Weekday())) != 0
	if s.anyDay || s.anyWeekday {
		return day && weekday
	}
	return day || weekday
}
