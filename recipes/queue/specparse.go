package queue

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// everyMin is the shortest interval of @every.
const everyMin = time.Second

// field is a part of a specification.
type field struct {
	name     string
	low, top int
	names    []string // for low and up
	wraps    bool     // top+1 is another number for low
}

var fields = [...]field{
	{name: "minute", top: 59},
	{name: "hour", top: 23},
	{name: "day", low: 1, top: 31},
	{name: "month", low: 1, top: 12, names: []string{"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"}},
	{name: "weekday", top: 6, names: []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}, wraps: true},
}

// shorthands are specifications by name.
var shorthands = map[string]string{
	"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *",
	"@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}

// ParseSchedule parses a cron specification with the five fields "minute hour day month weekday". A field is "*" or "?",
// a number, a range "1-5" or a list "1,15", optionally with a step such as "*/10". A number with a step runs to the end
// of its field, which for weekdays is Saturday. Months and weekdays can be given by their first three letters. Sunday is
// 0 or 7, and can be at either end of a range ("fri-sun").
// "@hourly", "@daily", "@weekly", "@monthly" and "@yearly" are shorthands. "@every
// 90s" fires at multiples of a duration, at least one second, since 1970.
//
// If day or weekday is "*", the other one decides. If neither has a star, either may match. That is so in a crontab and
// in robfig/cron. Those two disagree on other uses of a star, such as "0 0 */2 * MON" or "0 0 1,* * MON", and
// ParseSchedule refuses a specification on whose days they disagree.
//
// Times are in UTC unless the specification starts with a zone, as in "CRON_TZ=Europe/Berlin " or "TZ=Europe/Berlin ".
// When clocks go forward, skipped times fire once, at the change; a schedule for every hour simply continues. When
// clocks go back, a fixed time such as "30 2 * * *" fires only the first time, while a schedule for every hour, or with
// "*" in its minute or hour, continues through the repeated time.
func ParseSchedule(spec string) (*Schedule, error) {
	s, err := parseSchedule(spec)
	if err != nil {
		return nil, fmt.Errorf("schedule %q: %w", spec, err)
	}
	return s, nil
}

// parseSchedule is ParseSchedule, but beside the error for ambiguous days it returns robfig/cron's reading. An entry can be
// stored with such a specification, and the process that has stored it fires on those days.
func parseSchedule(spec string) (*Schedule, error) {
	zone, words, err := cutZone(strings.Fields(spec))
	if err != nil {
		return nil, err
	}
	rest := strings.ToLower(strings.Join(words, " "))
	if text, ok := strings.CutPrefix(rest, "@every "); ok {
		return parseEvery(text, zone)
	}
	if long, ok := shorthands[rest]; ok {
		rest = long
	}
	if strings.HasPrefix(rest, "@") {
		return nil, errors.New(`unknown shorthand; use @hourly, @daily, @weekly, @monthly, @yearly or a period such as "@every 30s"`)
	}
	return parseFields(strings.Fields(strings.ReplaceAll(rest, "?", "*")), zone)
}

// cutZone returns the zone that the first word names, or else UTC, and the other words.
func cutZone(words []string) (*time.Location, []string, error) {
	if len(words) == 0 {
		return time.UTC, nil, nil
	}
	key, name, ok := strings.Cut(words[0], "=")
	if !ok || !strings.EqualFold(key, "TZ") && !strings.EqualFold(key, "CRON_TZ") {
		return time.UTC, words, nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil, nil, fmt.Errorf("%w; use an IANA name such as Europe/London, and import time/tzdata if the machine has no time zones", err)
	}
	return zone, words[1:], nil
}

func parseEvery(text string, zone *time.Location) (*Schedule, error) {
	every, err := time.ParseDuration(text)
	if err != nil {
		return nil, fmt.Errorf(`@every: invalid duration %q; the units are h, m and s, so for a day write "@every 24h" or "@daily"`, text)
	}
	if every < everyMin {
		return nil, fmt.Errorf("@every needs a duration of at least %v", everyMin)
	}
	return &Schedule{every: every.Truncate(time.Millisecond), zone: zone}, nil
}

func parseFields(parts []string, zone *time.Location) (*Schedule, error) {
	if len(parts) != len(fields) {
		return nil, fmt.Errorf(`has %d fields; must have %d (minute hour day month weekday) and no seconds, year or command, or be like "@every 30s"`,
			len(parts), len(fields))
	}
	var parsed [len(fields)]selection
	for i, f := range fields {
		var err error
		parsed[i], err = f.parse(parts[i])
		if err != nil {
			return nil, err
		}
	}
	minute, hour, day, month, weekday := parsed[0], parsed[1], parsed[2], parsed[3], parsed[4]
	s := &Schedule{minute: minute.bits, hour: hour.bits, day: day.bits, month: month.bits, weekday: weekday.bits, zone: zone}
	s.repeats = s.hour == everyHour || minute.beginsWithStar() || hour.beginsWithStar()
	eitherMayMatch := !day.hasPlainStar && !weekday.hasPlainStar
	if eitherMayMatch && (s.day == everyDay || s.weekday == everyWeekday) {
		s.day, s.weekday = everyDay, everyWeekday
	}
	if s.nextOnWall(time.Unix(0, 0).UTC()).IsZero() {
		return nil, errors.New("no date matches")
	}
	return s, checkDays(day, weekday)
}

// checkDays returns an error if a crontab and robfig/cron fire on different days. Each requires day and weekday to match if
// one of them is a star, and otherwise either. For a crontab, a star is a field that begins with "*". For robfig/cron, it is
// one that has "*" anywhere in its list, without a step above one.
func checkDays(day, weekday selection) error {
	bothInCrontab := day.beginsWithStar() || weekday.beginsWithStar()
	bothInRobfig := day.hasPlainStar || weekday.hasPlainStar
	if bothInCrontab == bothInRobfig || day.bits == everyDay && weekday.bits == everyWeekday {
		return nil
	}
	both, either := "a crontab", "robfig/cron"
	if bothInRobfig {
		both, either = either, both
	}
	return fmt.Errorf(`day %q with weekday %q is ambiguous: %s fires if both match, and %s if either does; `+
		`for either, write day %q and weekday %q; for both, write "*" for one of them and check that one in the handler`,
		day.text, weekday.text, both, either, strings.ReplaceAll(day.text, "*", "1-31"), strings.ReplaceAll(weekday.text, "*", "0-6"))
}

// selection is a parsed field.
type selection struct {
	text         string
	bits         uint64 // of the values that match
	hasPlainStar bool   // an item of the list is "*" without a step above one
}

func (s selection) beginsWithStar() bool { return strings.HasPrefix(s.text, "*") }

func (f field) parse(text string) (selection, error) {
	s := selection{text: text}
	for item := range strings.SplitSeq(text, ",") {
		span, stepText, stepped := strings.Cut(item, "/")
		step := 1
		if stepped {
			var err error
			step, err = strconv.Atoi(stepText)
			if err != nil || step < 1 {
				return s, fmt.Errorf("%s: invalid step %q; must be a positive integer", f.name, stepText)
			}
		}
		low, top, err := f.bounds(span, stepped)
		if err != nil {
			return s, err
		}
		for v := low; v <= top; v += min(step, top+1) {
			s.bits |= 1 << (v % (f.top + 1))
		}
		if span == "*" && step == 1 {
			s.hasPlainStar = true
		}
	}
	return s, nil
}

// bounds returns the first and the last value of a star, a range or a number.
func (f field) bounds(span string, stepped bool) (low, top int, err error) {
	if span == "*" {
		return f.low, f.top, nil
	}
	first, last, ranged := strings.Cut(span, "-")
	low, err = f.value(first)
	switch {
	case err != nil:
		return 0, 0, err
	case !ranged && stepped:
		return low, max(low, f.top), nil
	case !ranged:
		return low, low, nil
	}
	top, err = f.value(last)
	if err != nil {
		return 0, 0, err
	}
	if f.wraps && low > f.low && top == f.low {
		top = f.top + 1
	}
	if low > top {
		return 0, 0, fmt.Errorf("%s: invalid range %q; it must not start after its end, so write two ranges", f.name, span)
	}
	return low, top, nil
}

func (f field) value(text string) (int, error) {
	for i, name := range f.names {
		if text == name {
			return f.low + i, nil
		}
	}
	top := f.top
	if f.wraps {
		top++
	}
	n, err := strconv.Atoi(text)
	if err == nil && n >= f.low && n <= top {
		return n, nil
	}
	if f.names != nil {
		return 0, fmt.Errorf("%s: invalid value %q; must be %d to %d, or three letters such as %q", f.name, text, f.low, top, f.names[0])
	}
	return 0, fmt.Errorf("%s: invalid value %q; must be %d to %d", f.name, text, f.low, top)
}
