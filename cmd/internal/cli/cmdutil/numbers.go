package cmdutil

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	leadingZeros = regexp.MustCompile(`^([+-]?)0[0_]*(\d[\d_]*)$`)
	leadingDays  = regexp.MustCompile(`^([+-]?)([\d.]+)d([\d.].*)?$`)
)

var errDuration = errors.New(`must be a duration like "30s", "5m" or "1d"`)

// ParseInt reads an argument as flags read their integers.
func ParseInt(text string) (int64, error) { return strconv.ParseInt(cleanInteger(text), 0, 64) }

// cleanInteger drops the white space around an integer, and the leading zeros that would make it octal.
func cleanInteger(text string) string {
	return leadingZeros.ReplaceAllString(strings.TrimSpace(text), "$1$2")
}

// ParseDuration is time.ParseDuration, and also reads days of 24 hours at the start, as in 1d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	match := leadingDays.FindStringSubmatch(text)
	if match == nil {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, errDuration
		}
		return d, nil
	}
	const hoursPerDay = 24
	sign, days, rest := match[1], match[2], match[3]
	part, daysErr := time.ParseDuration(days + "h")
	extra, restErr := time.ParseDuration("0s" + rest)
	if daysErr != nil || restErr != nil || part > (math.MaxInt64-extra)/hoursPerDay {
		return 0, errDuration
	}
	d := part*hoursPerDay + extra
	if sign == "-" {
		return -d, nil
	}
	return d, nil
}

// ParseTime reads a date, which a T or a space and a time of day may follow, with or without seconds. That includes
// RFC 3339. A time without a zone is local.
func ParseTime(text string) (time.Time, bool) {
	text = strings.Replace(strings.TrimSpace(text), " ", "T", 1)
	layouts := []string{time.DateOnly}
	for _, zone := range []string{"", "Z07:00", "Z0700", " Z07:00", " Z0700"} {
		layouts = append(layouts, "2006-01-02T15:04:05"+zone, "2006-01-02T15:04"+zone)
	}
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// AcceptScriptNumbers makes the flags of c and the commands below it read numbers as scripts produce them: integers are
// decimal despite leading zeros, durations may have days, and white space around either is dropped.
func AcceptScriptNumbers(c *cobra.Command) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		_, own := f.Value.(*ttlFlag)
		switch kind := f.Value.Type(); {
		case own, !numericType.MatchString(kind):
		case kind == "duration":
			f.Value = durationFlag{f.Value}
			if isZero(f.DefValue) {
				f.DefValue = "0" // which help does not show as a default
			}
		default:
			f.Value = decimalFlag{f.Value}
		}
	})
	for _, sub := range c.Commands() {
		AcceptScriptNumbers(sub)
	}
}

// decimalFlag keeps pflag from reading a number with leading zeros as octal.
type decimalFlag struct{ pflag.Value }

func (f decimalFlag) Set(text string) error { return f.Value.Set(cleanInteger(text)) }

// durationFlag reads its value with ParseDuration.
type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(text string) error {
	d, err := ParseDuration(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}
