package queue

import (
	"fmt"
	"time"
)

// Schedule determines when a cron entry fires.
type Schedule struct {
	every time.Duration // if it is set, the rest is not
	// Bits of the values that match. If both day and weekday leave out values, either may match.
	minute, hour, day, month, weekday uint64
	repeats                           bool // it fires again in a time that is repeated when clocks go back
	zone                              *time.Location
}

const (
	everyHour    = 1<<24 - 1
	everyDay     = 1<<32 - 2
	everyWeekday = 1<<7 - 1
	// searchYears limits the search for the next tick: leap days come at least every eight years.
	searchYears = 9
)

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
	return fmt.Sprintf("%d %x %x %x %x %x %s", s.every.Milliseconds(), s.minute, s.hour, s.day, s.month, s.weekday, s.zone)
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

// latest returns the last tick from first up to now; first is a tick that is not after now. It bisects, so it is cheap
// however many ticks have passed.
func (s *Schedule) latest(first, now time.Time) time.Time {
	// Invariant: the result is from first to end.
	for end := now; s.firesBetween(first, end); {
		middle := first.Add(end.Sub(first) / 2)
		if s.firesBetween(middle, end) {
			first = s.Next(middle)
		} else {
			end = middle
		}
	}
	return first
}

// firesBetween reports whether there is a tick after from that is not after to.
func (s *Schedule) firesBetween(from, to time.Time) bool {
	tick := s.Next(from)
	return !tick.IsZero() && !tick.After(to)
}

func (s *Schedule) onDay(t time.Time) bool {
	day, weekday := s.day&(1<<t.Day()) != 0, s.weekday&(1<<int(t.Weekday())) != 0
	if s.day == everyDay || s.weekday == everyWeekday {
		return day && weekday
	}
	return day || weekday
}
