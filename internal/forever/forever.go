// Package forever bounds the durations and times that callers pass. A program says "forever" with math.MaxInt64 or a
// distant time, which would overflow in the first addition, or exceed the longest lease that a server grants.
package forever

import "time"

// Duration is the longest duration that the client and the recipes work with. Two of them can be added.
const Duration = 100 * 365 * 24 * time.Hour

// lastSecond is the end of the year 9999, the last time that JSON and RFC 3339 can represent.
const lastSecond = 253402300799

// Cap returns d, or Duration if d is longer.
func Cap(d time.Duration) time.Duration { return min(d, Duration) }

// CapTime returns the time closest to t from the zero time to the end of the year 9999. Its UnixMilli does not overflow.
func CapTime(t time.Time) time.Time {
	switch seconds := t.Unix(); { // unlike Before and After, Unix is right for time.Unix(math.MaxInt64, 0)
	case seconds > lastSecond:
		return time.Unix(lastSecond, 0)
	case seconds < time.Time{}.Unix():
		return time.Time{}
	}
	return t
}
