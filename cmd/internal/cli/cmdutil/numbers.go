package cmdutil

import (
	"errors"
	"fmt"
	"math"
	"math/big"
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
	sizeAndUnit  = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]*)$`)
)

// sizeUnits has the bytes of each unit, by its name in lower case.
var sizeUnits = map[string]int64{
	"": 1, "b": 1,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, // as in Kubernetes
}

// SizeHelp explains sizes in the help of a command. It follows the name of the value.
const SizeHelp = `is a number of bytes, or has a unit: KiB, MiB, GiB or TiB, also without the B (powers of 1024), or KB, MB, GB
or TB (powers of 1000).`

var errSize = errors.New(`must be a whole number of bytes, or a size like "64MiB", "1.5GiB" or "500MB"`)

var errDuration = errors.New(`must be a duration like "30s", "5m" or "1d"`)

// ParseInt reads an argument as flags read their integers.
func ParseInt(text string) (int64, error) { return strconv.ParseInt(cleanInteger(text), 0, 64) }

// cleanInteger drops the white space around an integer, and the leading zeros that would make it octal.
func cleanInteger(text string) string {
	return leadingZeros.ReplaceAllString(strings.TrimSpace(text), "$1$2")
}

// ParseSize reads a number of bytes, or a number with a unit, which it rounds down to bytes.
func ParseSize(text string) (int64, error) {
	match := sizeAndUnit.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if match == nil {
		return 0, errSize
	}
	if _, ambiguous := sizeUnits[match[2]+"ib"]; ambiguous {
		start := match[1] + strings.ToUpper(match[2])
		return 0, fmt.Errorf("must be written as %q (powers of 1024) or %q (powers of 1000)", start+"iB", start+"B")
	}
	number, isNumber := new(big.Rat).SetString(match[1])
	unit, isUnit := sizeUnits[match[2]]
	if !isNumber || !isUnit || unit == 1 && strings.Contains(match[1], ".") {
		return 0, errSize
	}
	size := new(big.Int).Mul(number.Num(), big.NewInt(unit))
	size.Quo(size, number.Denom())
	if !size.IsInt64() {
		return 0, errors.New("must be less than 2^63 bytes")
	}
	return size.Int64(), nil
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

// ParseTimeOrAgo reads the value of a flag that takes a time, or a duration before now.
func ParseTimeOrAgo(flag, text string, now time.Time) (time.Time, error) {
	if at, isTime := ParseTime(text); isTime {
		return at, nil
	}
	ago, err := ParseDuration(text)
	if err != nil {
		return time.Time{}, UsageErrorf(
			`--%s %q: neither a duration nor a time, such as 1h, 2026-01-02, "2026-01-02 15:04" or 2026-01-02T15:04:05Z`, flag, text)
	}
	if ago < 0 {
		return time.Time{}, UsageErrorf("--%s %s is negative: 1h means an hour ago", flag, text)
	}
	return now.Add(-ago), nil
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
